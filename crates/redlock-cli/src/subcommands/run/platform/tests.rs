use super::*;

#[test]
fn a_shell_is_recognized_by_the_program_and_not_by_its_arguments() {
    for (command_line, expected) in [
        ("/bin/sh\0./wrapper\0", true),
        ("bash\0-c\0sleep 9; true\0", true),
        ("/usr/bin/python3\0/opt/sh\0", false),
        ("/usr/bin/ssh\0", false),
        ("", false),
    ] {
        assert_eq!(is_shell(command_line), expected, "{command_line:?}");
    }
}

#[test]
fn a_name_may_hold_what_separates_the_fields() {
    let fields = "S 7 8 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4711 0";
    let process = parse_proc_stat(&format!("42 (a) (b Z 1 2) {fields}")).unwrap();
    assert_eq!(
        (process.pid.as_raw_nonzero().get(), process.name.as_str()),
        (42, "a) (b Z 1 2")
    );
    assert_eq!(
        (
            process.parent,
            process.group,
            process.started,
            process.is_zombie
        ),
        (7, 8, 4711, false)
    );
    assert!(
        parse_proc_stat("42 (gone) Z 7 8 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4711")
            .unwrap()
            .is_zombie
    );
    assert_eq!(parse_proc_stat("42 (short) S 7"), None);
}
