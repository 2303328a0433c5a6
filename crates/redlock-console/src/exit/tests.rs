use super::*;

#[test]
fn exit_status_follows_shell_conventions() {
    // The status of wait(2): the code in the second byte, the signal in the low seven bits.
    let table = [
        (0, 0),
        (3 << 8, 3),
        (255 << 8, 255),
        (9, 137),
        (15, 143),
        (2 | 0x80, 130),
    ];
    for (raw, expected) in table {
        assert_eq!(
            Exit::of_command(ExitStatus::from_raw(raw)),
            Exit(expected),
            "{raw:#x}"
        );
    }
    assert_eq!(Exit::by_signal(Signal::INT), Exit(130));
}
