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
