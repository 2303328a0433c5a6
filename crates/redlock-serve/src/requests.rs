//! Parsing of requests from a client's input buffer.

use redlock_resp::{Limits, Request, read_inline, read_request};

/// The maximum size of a request, which has to fit a script with its arguments.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 * 1024;

const LIMITS: Limits = Limits {
    // As many arguments as fit into a request: each takes at least six bytes.
    arguments: REQUEST_BYTES_MAX / 6,
    bytes: REQUEST_BYTES_MAX,
};

/// Consumes the next request from the start of `bytes`. Returns `None` if the request is
/// incomplete.
///
/// # Errors
///
/// The request is malformed or too long. The rest of the stream cannot be parsed after that.
pub(crate) fn next_request(bytes: &mut &[u8]) -> Result<Option<Request>, String> {
    let is_inline = bytes.first() != Some(&b'*');
    let read = if is_inline {
        // An inline command, as typed by a person or sent by a health check.
        read_inline(bytes)
    } else {
        read_request(bytes, LIMITS)?
    };
    let Some((request, length)) = read else {
        if bytes.len() > REQUEST_BYTES_MAX {
            return Err(format!(
                "the proxy accepts at most {REQUEST_BYTES_MAX} bytes per request"
            ));
        }
        return Ok(None);
    };
    if is_inline && is_http(&request) {
        return Err("this is not an HTTP server".to_owned());
    }
    *bytes = &bytes[length..];
    Ok(Some(request))
}

/// Whether `request` is the first line of an HTTP request. A web page can make a browser send such
/// a request with Redis commands in its body.
fn is_http(request: &Request) -> bool {
    request.len() == 3 && request[2].starts_with(b"HTTP/")
}

#[cfg(test)]
mod tests {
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
}
