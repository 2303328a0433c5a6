//! The reply type, with its encoder and decoder.

use std::io::{self, BufRead, Read as _};

use crate::request::number;

/// The maximum length of a line or string that the decoder accepts, as in Redis
/// (`proto-max-bulk-len`).
const BYTES_MAX: u64 = 512 * 1024 * 1024;
/// The maximum nesting depth that the decoder accepts. No Redis reply nests deeper, unless a script
/// returns a deeper table.
const DEPTH_MAX: usize = 16;

/// A server's reply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A status such as `OK`.
    Status(String),
    /// An error, beginning with its code: `WRONGTYPE Operation against…`.
    Error(String),
    /// An integer.
    Int(i64),
    /// A floating-point number, as the server formatted it.
    Double(String),
    /// A binary string, usually the value of a key.
    Bulk(Vec<u8>),
    /// Human-readable text: a verbatim string in RESP3, and a bulk string in RESP2.
    Verbatim(String),
    /// The null reply.
    Nil,
    /// A null array, which RESP2 encodes differently from a null string.
    NilArray,
    /// An array of replies.
    Array(Vec<Reply>),
    /// A map of names to values. RESP2 encodes it as a flat array.
    Map(Vec<(Reply, Reply)>),
    /// An ordered list of pairs: an array of two-element arrays in RESP3, and a flat array in
    /// RESP2.
    Pairs(Vec<(Reply, Reply)>),
    /// A push message, which the server sends out of band.
    Push(Vec<Reply>),
    /// Several consecutive replies to one command, as `SUBSCRIBE` sends them.
    Several(Vec<Reply>),
}

/// The protocol version that a client has selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2, with which every connection starts.
    Resp2,
    /// RESP3, which adds maps and push messages.
    Resp3,
}

impl Reply {
    /// Creates the status reply `OK`.
    #[must_use]
    pub fn ok() -> Self {
        Self::Status("OK".into())
    }

    /// Creates a bulk string reply from text.
    #[must_use]
    pub fn text(text: &str) -> Self {
        Self::Bulk(text.as_bytes().to_vec())
    }

    /// Creates an integer reply from a count.
    #[must_use]
    pub fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Creates a bulk string reply from a value, or nil from `None`.
    #[must_use]
    pub fn of(value: Option<&impl AsRef<[u8]>>) -> Self {
        value.map_or(Self::Nil, |value| Self::Bulk(value.as_ref().to_vec()))
    }

    /// Returns the bytes of a bulk string; `None` for any other reply.
    #[must_use]
    pub fn bulk(&self) -> Option<&[u8]> {
        if let Self::Bulk(bytes) = self {
            Some(bytes)
        } else {
            None
        }
    }

    /// Returns the elements of an aggregate reply, with the names and values of a map alternating.
    /// Empty for a scalar reply.
    #[must_use]
    pub fn items(&self) -> Vec<&Self> {
        match self {
            Self::Array(items) | Self::Push(items) | Self::Several(items) => items.iter().collect(),
            Self::Map(pairs) | Self::Pairs(pairs) => {
                pairs.iter().flat_map(|(one, other)| [one, other]).collect()
            }
            Self::Status(_)
            | Self::Error(_)
            | Self::Int(_)
            | Self::Double(_)
            | Self::Bulk(_)
            | Self::Verbatim(_)
            | Self::Nil
            | Self::NilArray => Vec::new(),
        }
    }

    /// Encodes the reply, and appends it to `out`.
    pub fn write(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let is_resp3 = protocol == Protocol::Resp3;
        let items = self.items();
        match self {
            Self::Status(text) => write_line('+', text, out),
            Self::Error(text) => write_line('-', &text.replace(['\r', '\n'], " "), out),
            Self::Int(number) => write_line(':', &number.to_string(), out),
            Self::Nil | Self::NilArray if is_resp3 => write_line('_', "", out),
            Self::Nil => write_line('$', "-1", out),
            Self::NilArray => write_line('*', "-1", out),
            Self::Bulk(bytes) => write_string('$', bytes, out),
            Self::Double(number) if is_resp3 => write_line(',', number, out),
            Self::Verbatim(text) if is_resp3 => {
                write_string('=', format!("txt:{text}").as_bytes(), out);
            }
            Self::Double(text) | Self::Verbatim(text) => write_string('$', text.as_bytes(), out),
            Self::Map(pairs) if is_resp3 => write_line('%', &pairs.len().to_string(), out),
            Self::Push(_) if is_resp3 => write_line('>', &items.len().to_string(), out),
            Self::Pairs(pairs) if is_resp3 => {
                write_line('*', &pairs.len().to_string(), out);
                for (one, other) in pairs {
                    write_line('*', "2", out);
                    one.write(protocol, out);
                    other.write(protocol, out);
                }
                return;
            }
            Self::Array(_) | Self::Map(_) | Self::Pairs(_) | Self::Push(_) => {
                write_line('*', &items.len().to_string(), out);
            }
            Self::Several(_) => {}
        }
        for item in items {
            item.write(protocol, out);
        }
    }

    /// Reads and decodes one reply.
    ///
    /// # Errors
    ///
    /// `InvalidData` if the input is malformed or exceeds a limit, `UnexpectedEof` if it is
    /// truncated, or the reader's own error.
    pub fn read(from: &mut impl BufRead) -> io::Result<Self> {
        read(from, DEPTH_MAX)
    }
}

fn write_line(kind: char, text: &str, out: &mut Vec<u8>) {
    out.push(kind as u8);
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn write_string(kind: char, bytes: &[u8], out: &mut Vec<u8>) {
    write_line(kind, &bytes.len().to_string(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn read(from: &mut impl BufRead, depth: usize) -> io::Result<Reply> {
    let depth = depth
        .checked_sub(1)
        .ok_or_else(|| invalid_data_error("lists are nested too deep"))?;
    let line = read_line(from)?;
    let mut characters = line.chars();
    let kind = characters.next();
    let rest = characters.as_str();
    let mut list = |each: u64| -> io::Result<Vec<Reply>> {
        let length = parse_length(rest)?.unwrap_or(0);
        (0..length * each).map(|_| read(from, depth)).collect()
    };
    match kind {
        Some('+') => Ok(Reply::Status(rest.to_owned())),
        Some('-') => Ok(Reply::Error(rest.to_owned())),
        Some(':') => parse_int(rest).map(Reply::Int),
        Some(',') => Ok(Reply::Double(rest.to_owned())),
        Some('_') => Ok(Reply::Nil),
        Some('$') if parse_length(rest)?.is_none() => Ok(Reply::Nil),
        Some('$') => read_string(from, rest).map(Reply::Bulk),
        Some('=') => {
            let text = read_string(from, rest)?;
            let text = String::from_utf8_lossy(&text);
            Ok(Reply::Verbatim(text.trim_start_matches("txt:").to_owned()))
        }
        Some('*') if parse_length(rest)?.is_none() => Ok(Reply::NilArray),
        Some('*') => list(1).map(Reply::Array),
        Some('>') => list(1).map(Reply::Push),
        Some('%') => {
            let mut items = list(2)?.into_iter();
            let pairs = std::iter::from_fn(|| items.next().zip(items.next()));
            Ok(Reply::Map(pairs.collect()))
        }
        Some(_) | None => Err(invalid_data_error(
            "the answer is not in the Redis protocol",
        )),
    }
}

fn read_line(from: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    from.take(BYTES_MAX).read_until(b'\n', &mut line)?;
    match line.strip_suffix(b"\r\n") {
        Some(line) => Ok(String::from_utf8_lossy(line).into_owned()),
        None if line.ends_with(b"\n") => {
            Err(invalid_data_error("a line ends without a carriage return"))
        }
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn read_string(from: &mut impl BufRead, header: &str) -> io::Result<Vec<u8>> {
    let length = parse_length(header)?.unwrap_or(0);
    let mut bytes = Vec::new();
    from.take(length + 2).read_to_end(&mut bytes)?;
    match bytes.strip_suffix(b"\r\n") {
        Some(text) if text.len() as u64 == length => Ok(text.to_vec()),
        Some(_) | None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Parses the length of a string or array. Returns `None` for -1, which means nil.
fn parse_length(text: &str) -> io::Result<Option<u64>> {
    let length = parse_int(text)?;
    if length == -1 {
        return Ok(None);
    }
    let length = u64::try_from(length).ok();
    let length = length.filter(|length| *length <= BYTES_MAX);
    length
        .map(Some)
        .ok_or_else(|| invalid_data_error("a length is negative or too large"))
}

fn parse_int(text: &str) -> io::Result<i64> {
    number(text.as_bytes()).ok_or_else(|| invalid_data_error("a number is unreadable"))
}

fn invalid_data_error(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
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
}
