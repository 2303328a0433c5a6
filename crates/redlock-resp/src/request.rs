//! The request type, with an incremental parser and an encoder.

/// A command and its arguments.
pub type Request = Vec<Vec<u8>>;

/// The size limits of a request.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum number of arguments, including the command's name.
    pub arguments: usize,
    /// The maximum length of one argument, in bytes.
    pub bytes: usize,
}

impl Limits {
    /// The limits that Redis itself applies.
    pub const REDIS: Self = Self {
        arguments: 1024 * 1024,
        bytes: 512 * 1024 * 1024,
    };
}

/// Parses one request from the start of `bytes`, and returns it with the number of bytes consumed.
/// Returns `None` if the request is incomplete. An empty request needs no reply.
///
/// # Errors
///
/// The request is malformed or exceeds a limit. The error text begins with the words that Redis
/// puts after `Protocol error: `.
pub fn read_request(bytes: &[u8], limits: Limits) -> Result<Option<(Request, usize)>, String> {
    let Some((count, mut at)) = read_length_header(bytes, 0, b'*')? else {
        return Ok(None);
    };
    let count = match count {
        Some(count) if count <= 0 => return Ok(Some((Vec::new(), at))),
        Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
        None => usize::MAX,
    };
    if count > limits.arguments {
        let max = limits.arguments;
        return Err(format!("invalid multibulk length: at most {max} arguments"));
    }
    let mut request = Vec::with_capacity(count.min(8));
    while request.len() < count {
        let Some((length, start)) = read_length_header(bytes, at, b'$')? else {
            return Ok(None);
        };
        let length = length.and_then(|length| usize::try_from(length).ok());
        let Some(length) = length.filter(|length| *length <= limits.bytes) else {
            let max = limits.bytes;
            return Err(format!("invalid bulk length: at most {max} bytes"));
        };
        if bytes.len() < start + length + 2 {
            return Ok(None);
        }
        request.push(bytes[start..start + length].to_vec());
        at = start + length + 2;
    }
    Ok(Some((request, at)))
}

/// Parses the length header at offset `at`. Returns `None` if the header is incomplete. Otherwise
/// returns the length and the offset of the next line. The length is `None` if it is not a number.
fn read_length_header(
    bytes: &[u8],
    at: usize,
    kind: u8,
) -> Result<Option<(Option<i64>, usize)>, String> {
    let Some(first) = bytes.get(at) else {
        return Ok(None);
    };
    if *first != kind {
        return Err(format!(
            "expected '{}', got '{}'",
            char::from(kind),
            char::from(*first)
        ));
    }
    let end = bytes[at..].windows(2).position(|pair| pair == b"\r\n");
    Ok(end.map(|end| (number(&bytes[at + 1..at + end]), at + end + 2)))
}

/// Parses an inline command, which is a line of words as a person types it, and returns it with the
/// number of bytes consumed. Quoting is not supported.
#[must_use]
pub fn read_inline(bytes: &[u8]) -> Option<(Request, usize)> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let words = bytes[..end].split(u8::is_ascii_whitespace);
    let words = words.filter(|word| !word.is_empty());
    Some((words.map(<[u8]>::to_vec).collect(), end + 1))
}

/// Parses an integer as strictly as Redis does: no plus sign, no leading zeros and no whitespace.
#[must_use]
pub fn number(text: &[u8]) -> Option<i64> {
    let digits = text.trim_prefix(b"-");
    let is_plain = text == b"0" || matches!(digits.first(), Some(b'1'..=b'9'));
    if is_plain {
        std::str::from_utf8(text).ok()?.parse().ok()
    } else {
        None
    }
}

/// Encodes a command and its arguments as a RESP request.
#[must_use]
pub fn encode<W: AsRef<[u8]>>(words: &[W]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        let word = word.as_ref();
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

#[cfg(test)]
mod tests {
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
}
