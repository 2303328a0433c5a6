use super::*;

fn packed(args: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    push_command_header(&mut bytes, args.len());
    args.iter().for_each(|arg| arg.encode(&mut bytes));
    bytes
}

#[test]
fn keys_channels_and_scan_patterns_in_commands_get_the_hash_tag() {
    const TAGGED: &str = "{redlock-quorum}redlock-quorum:fences";
    let table: [(&[&str], &[&str]); 8] = [
        (
            &["SET", "job", "a:1", "NX"],
            &["SET", "{redlock-quorum}job", "a:1", "NX"],
        ),
        (&["TIME"], &["TIME"]),
        (
            &["HELLO", "3", "SETNAME", "redlock-quorum:a"],
            &["HELLO", "3", "SETNAME", "redlock-quorum:a"],
        ),
        (
            &["ZADD", "redlock-quorum:fences", "GT", "5", "job"],
            &["ZADD", TAGGED, "GT", "5", "job"],
        ),
        (
            &[
                "EVALSHA",
                "ab",
                "2",
                "a",
                "b",
                "token",
                "",
                "redlock-quorum:fences",
            ],
            &[
                "EVALSHA",
                "ab",
                "2",
                "{redlock-quorum}a",
                "{redlock-quorum}b",
                "token",
                "",
                TAGGED,
            ],
        ),
        (
            &["SUBSCRIBE", "redlock-quorum:fences"],
            &["SUBSCRIBE", TAGGED],
        ),
        (
            &["SCAN", "0", "MATCH", "*a*"],
            &["SCAN", "0", "MATCH", "{redlock-quorum}*a*"],
        ),
        (
            &["GET", "{redlock-quorum}job"],
            &["GET", "{redlock-quorum}{redlock-quorum}job"],
        ),
    ];
    let (mut ours, mut expected, mut out) = (Vec::new(), Vec::new(), Vec::new());
    for (command, tagged) in table {
        ours.extend(packed(command));
        expected.extend(packed(tagged));
    }
    tag_commands(&ours, &mut out).unwrap();
    assert_eq!(
        String::from_utf8_lossy(&out),
        String::from_utf8_lossy(&expected)
    );
    assert_eq!(
        tag_commands(&ours[..ours.len() - 1], &mut out),
        None,
        "a part of a command"
    );
}

#[test]
fn the_slot_constant_equals_the_cluster_slot_of_the_hash_tag() {
    let crc = TAG
        .trim_matches(['{', '}'])
        .bytes()
        .fold(0_u16, |crc, byte| {
            let next = |crc: u16| crc << 1 ^ if crc >> 15 == 1 { 0x1021 } else { 0 };
            (0..8).fold(crc ^ u16::from(byte) << 8, |crc, _| next(crc))
        });
    assert_eq!(crc % 16384, SLOT);
}

/// In pieces of every size, because a reply may arrive in any.
#[test]
fn the_hash_tag_is_stripped_from_replies_that_arrive_in_chunks_of_any_size() {
    let replies = b"*3\r\n$19\r\n{redlock-quorum}job\r\n:5\r\n$-1\r\n>3\r\n$7\r\nmessage\r\n$20\r\n\n{redlock-quorum}job\r\n+OK\r\n\
                        $5\r\n$3\r\n\r\r\n=7\r\ntxt:a\r\n\r\n$0\r\n\r\n";
    let expected = b"*3\r\n$3\r\njob\r\n:5\r\n$-1\r\n>3\r\n$7\r\nmessage\r\n$4\r\n\njob\r\n+OK\r\n\
                         $5\r\n$3\r\n\r\r\n=7\r\ntxt:a\r\n\r\n$0\r\n\r\n";
    for size in 1..=replies.len() {
        let (mut incoming, mut out) = (Vec::new(), Vec::new());
        for piece in replies.chunks(size) {
            incoming.extend_from_slice(piece);
            let complete = untag_replies(&incoming, &mut out);
            incoming.drain(..complete);
        }
        assert!(incoming.is_empty(), "{size}");
        assert_eq!(
            String::from_utf8_lossy(&out),
            String::from_utf8_lossy(expected),
            "{size}"
        );
    }
}
