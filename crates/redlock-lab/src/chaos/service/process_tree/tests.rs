use super::*;

#[test]
fn output_loses_its_escape_sequences_and_control_characters() {
    for (line, expected) in [
        ("\x1b[2m12:00\x1b[0m \x1b[33mWARN\x1b[0m\n", "12:00 WARN"),
        ("\x1b]0;title\x07sold\x08 twice\rok\r\n", "sold twice ok"),
        ("a\u{9b}b", "a b"),
        ("größe\t[2m", "größe\t[2m"),
    ] {
        assert_eq!(to_plain_text(line.as_bytes()), expected);
    }
}
