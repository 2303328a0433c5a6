//! A stream wrapper that adds a hash tag to our key names on a Redis Cluster.
//!
//! The common tag puts all keys in one slot, so a script may use several keys, and one master
//! serves all of them.
//!
//! The tag is added just before commands leave the process, and removed as soon as replies arrive.
//! The other layers therefore need not handle it, and a standalone server costs nothing extra.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::node::connection::{Argument as _, REPLY_MAX, Stream, push_command_header, push_line};
use crate::types::INTERNAL_PREFIX;

/// The hash tag that prefixes all our keys on a cluster. It is part of the stored key format.
pub(crate) const TAG: &str = "{redlock-quorum}";
/// The hash slot of all keys that begin with [`TAG`].
pub(crate) const SLOT: u16 = 2643;

/// Size of the read buffer, in bytes.
const READ_BUFFER_SIZE: usize = 4096;

/// A stream to a cluster member, which adds [`TAG`] to names in commands and removes it from
/// replies.
pub(crate) struct TaggedStream {
    stream: Box<dyn Stream>,
    /// Tagged commands, of which the first `written` bytes have been written.
    commands: Vec<u8>,
    written: usize,
    /// The read buffer. It is reused, because a new one would have to be zeroed for each read.
    buffer: Box<[u8; READ_BUFFER_SIZE]>,
    /// Bytes from the server that have not been untagged yet, because they are incomplete.
    incoming: Vec<u8>,
    /// Untagged replies, of which the first `read` bytes have been passed to the reader.
    replies: Vec<u8>,
    read: usize,
}

impl TaggedStream {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            commands: Vec::new(),
            written: 0,
            buffer: Box::new([0; READ_BUFFER_SIZE]),
            incoming: Vec::new(),
            replies: Vec::new(),
            read: 0,
        }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.commands.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.commands[self.written..]))?
            {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.written += written,
            }
        }
        self.commands.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }
}

impl Stream for TaggedStream {
    fn reset_on_drop(&mut self) {
        self.stream.reset_on_drop();
    }
}

impl AsyncWrite for TaggedStream {
    /// Accepts only whole commands, which is how the driver writes them. Bytes that cannot be
    /// written at once are buffered, and written before the next commands.
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        commands: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        tag_commands(commands, &mut this.commands).ok_or(io::ErrorKind::InvalidInput)?;
        match this.poll_send(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Ready(Ok(commands.len())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

impl AsyncRead for TaggedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.read == this.replies.len() {
            let mut bytes = ReadBuf::new(&mut *this.buffer);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut bytes))?;
            if bytes.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            this.incoming.extend_from_slice(bytes.filled());
            this.replies.clear();
            this.read = 0;
            let complete = untag_replies(&this.incoming, &mut this.replies);
            this.incoming.drain(..complete);
            if this.incoming.len() > REPLY_MAX {
                return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
            }
        }
        let next = (this.replies.len() - this.read).min(buf.remaining());
        buf.put_slice(&this.replies[this.read..this.read + next]);
        this.read += next;
        Poll::Ready(Ok(()))
    }
}

/// Appends `commands` to `out`, with the tag in front of each name. Returns `None` if the input
/// does not consist of whole commands.
fn tag_commands(mut commands: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut args = Vec::new();
    while !commands.is_empty() {
        let (count, rest) = parse_header(b'*', commands)?;
        commands = rest;
        args.clear();
        for _ in 0..count {
            let (length, rest) = parse_header(b'$', commands)?;
            args.push(rest.get(..length)?);
            commands = rest.get(length + 2..)?;
        }
        push_command_header(out, count);
        let keys = key_positions(&args)?;
        for (i, arg) in args.iter().enumerate() {
            let is_name = match &keys {
                // Tag the keys. Also tag any other argument that is an internal name, because
                // scripts use those as keys. A lock value that looks like such a name gets tagged
                // too. That is harmless, because every command tags it alike. A value that already
                // starts with the tag gets a second tag, because we strip one from replies.
                Some(keys) => {
                    keys.contains(&i)
                        || arg.starts_with(INTERNAL_PREFIX.as_bytes())
                        || arg.starts_with(TAG.as_bytes())
                }
                None => false,
            };
            if is_name {
                push_joined(out, TAG.as_bytes(), arg);
            } else {
                arg.encode(out);
            }
        }
    }
    Some(())
}

/// Returns the positions of the keys among a command's arguments. Internal names at other positions
/// are left to the caller, which recognises them by their prefix. Returns `Some(None)` if the
/// command takes no names, and `None` if it is malformed.
fn key_positions(args: &[&[u8]]) -> Option<Option<Range<usize>>> {
    Some(match *args.first()? {
        b"AUTH" | b"CLIENT" | b"CLUSTER" | b"CONFIG" | b"HELLO" | b"INFO" | b"SCRIPT" | b"TIME" => {
            None
        }
        b"PUBLISH" | b"SUBSCRIBE" => Some(0..0),
        b"EVAL" | b"EVALSHA" => Some(3..3 + parse_number(args.get(2)?)?),
        // The `MATCH` pattern.
        b"SCAN" => Some(3..4),
        _ => Some(1..2),
    })
}

/// Appends `replies` to `out` with the tags removed. Returns the number of bytes consumed, which
/// excludes an incomplete value at the end.
fn untag_replies(replies: &[u8], out: &mut Vec<u8>) -> usize {
    let mut complete = 0;
    while let Some(end) = replies[complete..]
        .windows(2)
        .position(|end| end == b"\r\n")
    {
        let (line, rest) = replies[complete..].split_at(end + 2);
        let text = match line[0] {
            // Leave the value unchanged if its length is negative (nil) or excessive. The decoder
            // rejects an excessive length.
            b'$' | b'=' | b'!' => parse_number(&line[1..end]).filter(|length| *length <= REPLY_MAX),
            _ => None,
        };
        let Some(length) = text else {
            out.extend_from_slice(line);
            complete += line.len();
            continue;
        };
        let Some(text) = rest.get(..length + 2) else {
            break;
        };
        complete += line.len() + text.len();
        let text = &text[..length];
        // One notification puts a line feed before the name. It tells a client that it is first in
        // a wait queue.
        let (before, name) = text.split_at(usize::from(text.starts_with(b"\n")));
        match name.strip_prefix(TAG.as_bytes()) {
            Some(name) if line[0] == b'$' => push_joined(out, before, name),
            Some(_) | None => {
                out.extend_from_slice(line);
                out.extend_from_slice(text);
                out.extend_from_slice(b"\r\n");
            }
        }
    }
    complete
}

/// Appends the concatenation of `before` and `rest` as one bulk string.
fn push_joined(out: &mut Vec<u8>, before: &[u8], rest: &[u8]) {
    push_line(out, b'$', (before.len() + rest.len()) as u64);
    [before, rest, b"\r\n"]
        .iter()
        .for_each(|part| out.extend_from_slice(part));
}

/// Parses a header line such as `*3`, and returns its number and the remaining bytes.
fn parse_header(kind: u8, bytes: &[u8]) -> Option<(usize, &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\r')?;
    let digits = bytes[..end].strip_prefix(&[kind])?;
    Some((parse_number(digits)?, bytes.get(end + 2..)?))
}

fn parse_number(digits: &[u8]) -> Option<usize> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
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
        let expected =
            b"*3\r\n$3\r\njob\r\n:5\r\n$-1\r\n>3\r\n$7\r\nmessage\r\n$4\r\n\njob\r\n+OK\r\n\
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
}
