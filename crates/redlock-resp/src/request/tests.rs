use super::*;

#[test]
fn a_request_is_read_whole_or_not_at_all() {
    let bytes = encode(&["GET", "ä"]);
    for end in 0..bytes.len() {
        let read = read_request(&bytes[..end], Limits::REDIS);
        assert_eq!(read, Ok(None), "{end}");
    }
    let request = vec![b"GET".to_vec(), "ä".into()];
    let two = [&bytes[..], b"*1\r\n"].concat();
    let read = read_request(&two, Limits::REDIS);
    assert_eq!(read, Ok(Some((request, bytes.len()))));
    assert_eq!(
        read_inline(b" PING  x\r\n*"),
        Some((vec![b"PING".to_vec(), b"x".to_vec()], 10))
    );
}

#[test]
fn a_malformed_request_is_an_error() {
    let limits = Limits {
        arguments: 2,
        bytes: 3,
    };
    for (bytes, reason) in [
        ("*1\r\n+PING\r\n", "expected '$', got '+'"),
        ("GET / HTTP/1.1\r\n", "expected '*', got 'G'"),
        ("*x\r\n", "invalid multibulk length: at most 2 arguments"),
        ("*3\r\n", "invalid multibulk length: at most 2 arguments"),
        ("*1\r\n$-1\r\n", "invalid bulk length: at most 3 bytes"),
        ("*1\r\n$4\r\n", "invalid bulk length: at most 3 bytes"),
    ] {
        let read = read_request(bytes.as_bytes(), limits);
        assert_eq!(read, Err(reason.to_owned()), "{bytes:?}");
    }
}

#[test]
fn only_plain_decimal_numbers_parse() {
    for (text, wanted) in [
        ("7", Some(7)),
        ("-7", Some(-7)),
        ("0", Some(0)),
        ("07", None),
        ("-0", None),
        ("+7", None),
        ("", None),
    ] {
        assert_eq!(number(text.as_bytes()), wanted, "{text}");
    }
}
