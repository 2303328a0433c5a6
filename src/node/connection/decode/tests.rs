use super::*;

#[test]
fn both_time_decoders_agree_and_need_a_complete_reply() {
    let inbound = |bytes: &[u8]| ReadBuffer {
        bytes: bytes.to_vec(),
        from: 0,
        until: bytes.len(),
    };
    for micros in ["0", "42", "999999"] {
        let reply = format!(
            "*2\r\n$10\r\n1800000000\r\n${}\r\n{micros}\r\n",
            micros.len()
        );
        let list = inbound(reply.as_bytes()).next_reply().unwrap().unwrap();
        let mut two = inbound(reply.repeat(2).as_bytes());
        for _ in 0..2 {
            let number = two.next_time_reply().unwrap();
            assert!(ReplyShape::Time.accepts(&number));
            assert_eq!(parse_wall_micros(&number), parse_wall_micros(&list));
        }
        for part in 0..reply.len() {
            assert_eq!(inbound(&reply.as_bytes()[..part]).next_time_reply(), None);
        }
    }
    assert!(
        !ReplyShape::Time.accepts(&Value::Int(1)),
        "the reply to another command"
    );
}

#[test]
fn replies_decode_as_in_redis_rs() {
    let replies: [&[u8]; 20] = [
        b"=7\r\ntxt:a\r\n\r\n",
        b"=5\r\nmkd:a\r\n",
        b"+OK\r\n",
        b"_\r\n",
        b"$-1\r\n",
        b":7\r\n",
        b":12\r\n",
        b",1.800000000146306e15\r\n",
        b",-1800000000146306\r\n",
        b",inf\r\n",
        b",x\r\n",
        b"*2\r\n$10\r\n1800000015\r\n$6\r\n657251\r\n",
        b"*2\r\n$0\r\n\r\n$3\r\na\r\n\r\n",
        b"*0\r\n",
        b"*-1\r\n",
        b"*1\r\n$-1\r\n",
        b"*2\r\n$1\r\na\r\n:5\r\n",
        b"*5\r\n$1\r\na\r\n$1\r\na\r\n$1\r\na\r\n$1\r\na\r\n$1\r\na\r\n",
        b"*1\r\n*1\r\n$1\r\na\r\n",
        b"%1\r\n$1\r\na\r\n$1\r\nb\r\n",
    ];
    for reply in replies {
        let expected = redis::parse_redis_value(reply);
        let decoded = decode(reply, DEPTH_MAX, &mut 5)
            .ok()
            .flatten()
            .map(|(value, _)| value);
        assert_eq!(decoded, expected.ok(), "{}", reply.escape_ascii());
    }
    let broken: [&[u8]; 5] = [
        b"*1\r\n$x\r\na\r\n",
        b"*\r\n",
        b"*1\r\n$1\r\nab\r\n",
        // More than five values, of which the first have come.
        b"*60000000\r\n:1\r\n",
        b"*3\r\n*3\r\n:1\r\n",
    ];
    for broken in broken {
        assert!(
            decode(broken, DEPTH_MAX, &mut 5).is_err(),
            "{}",
            broken.escape_ascii()
        );
    }
}

#[test]
fn an_id_is_consumed_only_when_its_reply_is_complete() {
    let reply = b"*1\r\n$16\r\n0123456789abcdef\r\n";
    let mut buffer = ReadBuffer {
        bytes: reply.to_vec(),
        ..ReadBuffer::default()
    };
    while buffer.until < reply.len() {
        assert_eq!(buffer.next_id_reply(), None);
        buffer.until += 1;
    }
    assert_eq!(buffer.next_id_reply(), Some(&b"0123456789abcdef"[..]));
    assert_eq!(buffer.next_reply(), Ok(None));
}

#[test]
fn a_mismatched_error_is_quoted_only_by_its_code() {
    let reply = redis::parse_redis_value(b"-NOPERM cannot run AUTH secret\r\n").unwrap();
    let text = mismatched_reply_error(&reply).to_string();
    assert!(text.ends_with("NOPERM"), "{text}");
}

/// A reply that belongs to another command may be an application's value.
#[test]
fn a_mismatched_reply_is_not_quoted() {
    let secret = Value::BulkString(b"secret".to_vec());
    for reply in [secret.clone(), Value::Array(vec![secret])] {
        let error = mismatched_reply_error(&reply).to_string();
        assert!(!error.contains("secret"), "{error}");
    }
}
