//! Takes the requests of a client out of the bytes that it has sent.

use redlock_resp::{Limits, Request, read_inline, read_request};

/// The longest request: a script with its arguments.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 * 1024;

const LIMITS: Limits = Limits {
    // As many as fit: one takes at least six bytes.
    arguments: REQUEST_BYTES_MAX / 6,
    bytes: REQUEST_BYTES_MAX,
};

/// Takes the next request from the beginning of `bytes`; `None` if more bytes have to come.
///
/// # Errors
///
/// The bytes are no request, or one that is too long. Nothing after them can be understood.
pub(crate) fn next_request(bytes: &mut &[u8]) -> Result<Option<Request>, String> {
    let is_typed = bytes.first() != Some(&b'*');
    let read = if is_typed {
        // As people and health checks send them.
        read_inline(bytes)
    } else {
        read_request(bytes, LIMITS)?
    };
    let Some((request, length)) = read else {
        if bytes.len() > REQUEST_BYTES_MAX {
            return Err(format!(
                "a request has at most {REQUEST_BYTES_MAX} bytes here"
            ));
        }
        return Ok(None);
    };
    if is_typed && is_http(&request) {
        return Err("this is no HTTP server".to_owned());
    }
    *bytes = &bytes[length..];
    Ok(Some(request))
}

/// Whether this is the first line of a request by HTTP. A web page can make a browser send it, with commands behind it.
fn is_http(request: &Request) -> bool {
    request.len() == 3 && request[2].starts_with(b"HTTP/")
}

#[cfg(test)]
mod tests;
