use super::*;

#[test]
fn proc_stat_is_parsed_even_if_the_process_name_has_spaces_and_parentheses() {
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
        (7, Some(8), 4711, false)
    );
    assert!(
        parse_proc_stat("42 (gone) Z 7 8 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4711")
            .unwrap()
            .is_zombie
    );
    assert_eq!(parse_proc_stat("42 (short) S 7"), None);
}

#[test]
fn a_process_whose_main_thread_alone_has_exited_is_no_zombie() {
    let stat = "42 (worker) Z 7 8 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 2 0 4711";
    assert!(!parse_proc_stat(stat).unwrap().is_zombie);
}
