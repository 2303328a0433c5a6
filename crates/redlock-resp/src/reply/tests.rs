use super::*;

/// Each reply as it is written in RESP2 and in RESP3.
fn table() -> [(Reply, &'static str, &'static str); 13] {
    let one = || Reply::Int(1);
    let pairs = || vec![(Reply::text("a"), one())];
    let score = vec![(Reply::text("a"), Reply::Double("1.5".into()))];
    [
        (Reply::ok(), "+OK\r\n", "+OK\r\n"),
        (
            Reply::Error("ERR a\r\n+OK".into()),
            "-ERR a  +OK\r\n",
            "-ERR a  +OK\r\n",
        ),
        (Reply::Int(-7), ":-7\r\n", ":-7\r\n"),
        (Reply::Nil, "$-1\r\n", "_\r\n"),
        (Reply::NilArray, "*-1\r\n", "_\r\n"),
        (
            Reply::text("a\r\nb"),
            "$4\r\na\r\nb\r\n",
            "$4\r\na\r\nb\r\n",
        ),
        (Reply::Double("1.5".into()), "$3\r\n1.5\r\n", ",1.5\r\n"),
        (
            Reply::Verbatim("ab".into()),
            "$2\r\nab\r\n",
            "=6\r\ntxt:ab\r\n",
        ),
        (
            Reply::Array(vec![one(), Reply::Array(vec![])]),
            "*2\r\n:1\r\n*0\r\n",
            "*2\r\n:1\r\n*0\r\n",
        ),
        (
            Reply::Map(pairs()),
            "*2\r\n$1\r\na\r\n:1\r\n",
            "%1\r\n$1\r\na\r\n:1\r\n",
        ),
        (
            Reply::Pairs(score),
            "*2\r\n$1\r\na\r\n$3\r\n1.5\r\n",
            "*1\r\n*2\r\n$1\r\na\r\n,1.5\r\n",
        ),
        (Reply::Push(vec![one()]), "*1\r\n:1\r\n", ">1\r\n:1\r\n"),
        (
            Reply::Several(vec![one(), one()]),
            ":1\r\n:1\r\n",
            ":1\r\n:1\r\n",
        ),
    ]
}

#[test]
fn each_reply_type_has_the_expected_encoding_in_resp2_and_resp3() {
    for (reply, old, new) in table() {
        for (protocol, expected) in [(Protocol::Resp2, old), (Protocol::Resp3, new)] {
            let mut out = Vec::new();
            reply.write(protocol, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}

#[test]
fn reply_encoding_round_trips() {
    for (reply, _, wire) in table() {
        let is_one = !matches!(
            reply,
            Reply::NilArray | Reply::Pairs(_) | Reply::Several(_) | Reply::Error(_)
        );
        if is_one {
            assert_eq!(Reply::read(&mut wire.as_bytes()).unwrap(), reply);
        }
    }
}

#[test]
fn a_malformed_reply_is_an_error() {
    let nested = "*1\r\n".repeat(DEPTH_MAX + 1);
    let table = [
        ("", io::ErrorKind::UnexpectedEof),
        ("+OK", io::ErrorKind::UnexpectedEof),
        ("$3\r\nab\r\n", io::ErrorKind::UnexpectedEof),
        ("+OK\n", io::ErrorKind::InvalidData),
        ("HTTP/1.1 400\r\n", io::ErrorKind::InvalidData),
        ("\r\n", io::ErrorKind::InvalidData),
        (":seven\r\n", io::ErrorKind::InvalidData),
        ("$-2\r\n", io::ErrorKind::InvalidData),
        ("$99999999999\r\n", io::ErrorKind::InvalidData),
        (nested.as_str(), io::ErrorKind::InvalidData),
    ];
    for (wire, expected) in table {
        let error = Reply::read(&mut wire.as_bytes()).unwrap_err();
        assert_eq!(error.kind(), expected, "{wire:?}");
    }
}
