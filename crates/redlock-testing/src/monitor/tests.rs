use super::*;

#[test]
fn commands_of_a_script_are_attributed_to_the_client_that_called_it() {
    let mut client = None;
    let call = r#"17.000002 [0 [::1]:4711] "evalsha" "f00" "0""#;
    assert_eq!(parse_line(call, &["DEL"], &mut client), None);
    let line = r#"17.000003 [0 lua] "del" "a \"b\"] \"" "" "\xc3\xa4\n\\""#;
    let expected = MonitoredCommand {
        at: Duration::from_micros(17_000_003),
        client: "[::1]:4711".parse().ok(),
        is_scripted: true,
        words: ["DEL", "a \"b\"] \"", "", "ä\n\\"].map(String::from).into(),
    };
    assert_eq!(parse_line(line, &["DEL"], &mut client), Some(expected));
    let local = r#"18.000000 [0 unix:/run/redis.sock] "DEL" "a""#;
    let command = parse_line(local, &["DEL"], &mut client).unwrap();
    assert_eq!((command.client, command.is_scripted), (None, false));
}
