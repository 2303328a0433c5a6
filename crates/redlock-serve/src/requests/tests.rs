use super::*;

#[test]
fn malformed_http_or_oversized_requests_are_parse_errors() {
    let long = format!("*1\r\n${}\r\n", REQUEST_BYTES_MAX + 1);
    for wrong in [
        "POST / HTTP/1.1\r\n",
        "GET /healthz HTTP/1.0\r\n",
        "*1\r\n+PING\r\n",
        "*10923\r\n",
        &long,
    ] {
        assert!(next_request(&mut wrong.as_bytes()).is_err(), "{wrong}");
    }
    let endless = [&b"*1000\r\n"[..], &b"$9\r\n123456789\r\n".repeat(999)].concat();
    assert_eq!(next_request(&mut &endless[..]), Ok(None));
    for too_long in [&endless[..], b"GET "] {
        let bytes = [too_long, &[b'*'; REQUEST_BYTES_MAX]].concat();
        assert!(next_request(&mut &bytes[..]).is_err());
    }
}

#[test]
fn inline_requests_are_accepted() {
    let mut bytes = &b"\r\n set  k 1\tNX \r\n*1\r\n$4\r\nPING\r\nPI"[..];
    assert_eq!(next_request(&mut bytes), Ok(Some(Vec::new())));
    let words = ["set", "k", "1", "NX"].map(|word| word.as_bytes().to_vec());
    assert_eq!(next_request(&mut bytes), Ok(Some(words.to_vec())));
    assert_eq!(next_request(&mut bytes), Ok(Some(vec![b"PING".to_vec()])));
    assert_eq!((next_request(&mut bytes), bytes), (Ok(None), &b"PI"[..]));
}
