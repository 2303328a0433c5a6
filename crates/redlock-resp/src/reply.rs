//! Replies, written and read.

use std::io::{self, BufRead, Read as _};

use crate::request::number;

/// The longest line and string that are read, as in Redis itself (`proto-max-bulk-len`).
const BYTES_MAX: u64 = 512 * 1024 * 1024;
/// The deepest nesting of lists that is read. Only the table of a script nests deeper in Redis.
const DEPTH_MAX: usize = 16;

/// What a command answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A status such as `OK`.
    Status(String),
    /// With its code: `WRONGTYPE Operation against…`.
    Error(String),
    /// A whole number.
    Int(i64),
    /// A number as its server shows it.
    Double(String),
    /// A string, mostly a value.
    Bulk(Vec<u8>),
    /// Text to be read by people; RESP3 says so.
    Verbatim(String),
    /// Nothing.
    Nil,
    /// Nothing in place of a list, which RESP2 writes in another way.
    NilArray,
    /// Several replies.
    Array(Vec<Reply>),
    /// Names and values.
    Map(Vec<(Reply, Reply)>),
    /// Pairs in order: lists of two in RESP3, and all in turn in RESP2.
    Pairs(Vec<(Reply, Reply)>),
    /// What the server says of itself.
    Push(Vec<Reply>),
    /// Several replies to one command, as `SUBSCRIBE` has them.
    Several(Vec<Reply>),
}

/// The protocol that a client has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The older one, in which every connection begins.
    Resp2,
    /// The one with maps and messages.
    Resp3,
}

impl Reply {
    /// The status `OK`.
    #[must_use]
    pub fn ok() -> Self {
        Self::Status("OK".into())
    }

    /// A string.
    #[must_use]
    pub fn text(text: &str) -> Self {
        Self::Bulk(text.as_bytes().to_vec())
    }

    /// How many there are.
    #[must_use]
    pub fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// The value, or nil.
    #[must_use]
    pub fn of(value: Option<&impl AsRef<[u8]>>) -> Self {
        value.map_or(Self::Nil, |value| Self::Bulk(value.as_ref().to_vec()))
    }

    /// The bytes of a string.
    #[must_use]
    pub fn bulk(&self) -> Option<&[u8]> {
        if let Self::Bulk(bytes) = self {
            Some(bytes)
        } else {
            None
        }
    }

    /// The replies in a list; names and values in turn.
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

    /// Writes the reply behind `out`.
    pub fn write(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let is_resp3 = protocol == Protocol::Resp3;
        let items = self.items();
        match self {
            Self::Status(text) => line('+', text, out),
            Self::Error(text) => line('-', &text.replace(['\r', '\n'], " "), out),
            Self::Int(number) => line(':', &number.to_string(), out),
            Self::Nil | Self::NilArray if is_resp3 => line('_', "", out),
            Self::Nil => line('$', "-1", out),
            Self::NilArray => line('*', "-1", out),
            Self::Bulk(bytes) => string('$', bytes, out),
            Self::Double(number) if is_resp3 => line(',', number, out),
            Self::Verbatim(text) if is_resp3 => string('=', format!("txt:{text}").as_bytes(), out),
            Self::Double(text) | Self::Verbatim(text) => string('$', text.as_bytes(), out),
            Self::Map(pairs) if is_resp3 => line('%', &pairs.len().to_string(), out),
            Self::Push(_) if is_resp3 => line('>', &items.len().to_string(), out),
            Self::Pairs(pairs) if is_resp3 => {
                line('*', &pairs.len().to_string(), out);
                for (one, other) in pairs {
                    line('*', "2", out);
                    one.write(protocol, out);
                    other.write(protocol, out);
                }
                return;
            }
            Self::Array(_) | Self::Map(_) | Self::Pairs(_) | Self::Push(_) => {
                line('*', &items.len().to_string(), out);
            }
            Self::Several(_) => {}
        }
        for item in items {
            item.write(protocol, out);
        }
    }

    /// Reads one reply.
    ///
    /// # Errors
    ///
    /// `InvalidData` for what is no reply or exceeds a limit; `UnexpectedEof`; or that of the reader.
    pub fn read(from: &mut impl BufRead) -> io::Result<Self> {
        read(from, DEPTH_MAX)
    }
}

fn line(kind: char, text: &str, out: &mut Vec<u8>) {
    out.push(kind as u8);
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn string(kind: char, bytes: &[u8], out: &mut Vec<u8>) {
    line(kind, &bytes.len().to_string(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn read(from: &mut impl BufRead, depth: usize) -> io::Result<Reply> {
    let depth = depth
        .checked_sub(1)
        .ok_or_else(|| invalid("lists are nested too deep"))?;
    let line = read_line(from)?;
    let mut characters = line.chars();
    let kind = characters.next();
    let rest = characters.as_str();
    let mut list = |each: u64| -> io::Result<Vec<Reply>> {
        let length = length(rest)?.unwrap_or(0);
        (0..length * each).map(|_| read(from, depth)).collect()
    };
    match kind {
        Some('+') => Ok(Reply::Status(rest.to_owned())),
        Some('-') => Ok(Reply::Error(rest.to_owned())),
        Some(':') => int(rest).map(Reply::Int),
        Some(',') => Ok(Reply::Double(rest.to_owned())),
        Some('_') => Ok(Reply::Nil),
        Some('$') if length(rest)?.is_none() => Ok(Reply::Nil),
        Some('$') => read_string(from, rest).map(Reply::Bulk),
        Some('=') => {
            let text = read_string(from, rest)?;
            let text = String::from_utf8_lossy(&text);
            Ok(Reply::Verbatim(text.trim_start_matches("txt:").to_owned()))
        }
        Some('*') if length(rest)?.is_none() => Ok(Reply::NilArray),
        Some('*') => list(1).map(Reply::Array),
        Some('>') => list(1).map(Reply::Push),
        Some('%') => {
            let mut items = list(2)?.into_iter();
            let pairs = std::iter::from_fn(|| items.next().zip(items.next()));
            Ok(Reply::Map(pairs.collect()))
        }
        Some(_) | None => Err(invalid("the answer is not in the Redis protocol")),
    }
}

fn read_line(from: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    from.take(BYTES_MAX).read_until(b'\n', &mut line)?;
    match line.strip_suffix(b"\r\n") {
        Some(line) => Ok(String::from_utf8_lossy(line).into_owned()),
        None if line.ends_with(b"\n") => Err(invalid("a line ends without a carriage return")),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn read_string(from: &mut impl BufRead, told: &str) -> io::Result<Vec<u8>> {
    let length = length(told)?.unwrap_or(0);
    let mut bytes = Vec::new();
    from.take(length + 2).read_to_end(&mut bytes)?;
    match bytes.strip_suffix(b"\r\n") {
        Some(text) if text.len() as u64 == length => Ok(text.to_vec()),
        Some(_) | None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// The length of a string or list; `None` for -1, which is nil.
fn length(text: &str) -> io::Result<Option<u64>> {
    let length = int(text)?;
    if length == -1 {
        return Ok(None);
    }
    let length = u64::try_from(length).ok();
    let length = length.filter(|length| *length <= BYTES_MAX);
    length
        .map(Some)
        .ok_or_else(|| invalid("a length is negative or too large"))
}

fn int(text: &str) -> io::Result<i64> {
    number(text.as_bytes()).ok_or_else(|| invalid("a number is unreadable"))
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests;
