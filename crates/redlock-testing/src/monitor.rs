//! A client of the `MONITOR` command, which streams every command that a server executes.

use std::io::{self, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use redlock_resp::Reply;

/// The stream of the commands that one server executes, from
/// [`RemoteNodes::monitor`](crate::RemoteNodes::monitor).
#[derive(Debug)]
pub struct Monitor {
    stream: BufReader<TcpStream>,
    /// The client of the latest command that did not come from a script. A script's commands follow
    /// the `EVAL` that runs it.
    client: Option<SocketAddr>,
}

/// A command that a server has executed. The server does not report the reply.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MonitoredCommand {
    /// When the server executed the command, as the time since the Unix epoch on the server's
    /// clock.
    pub at: Duration,
    /// The address of the client that sent the command or ran its script. `None` for a Unix socket.
    pub client: Option<SocketAddr>,
    /// Whether a script issued the command.
    pub is_scripted: bool,
    /// The command's name in capitals, followed by its arguments.
    pub words: Vec<String>,
}

impl Monitor {
    /// Sends `MONITOR` on an authenticated connection. Returns the server's error if it refuses.
    pub(crate) fn start(mut stream: TcpStream) -> io::Result<Result<Self, String>> {
        stream.write_all(&redlock_resp::encode(&["MONITOR"]))?;
        let mut stream = BufReader::new(stream);
        if let Reply::Error(text) = Reply::read(&mut stream)? {
            return Ok(Err(text));
        }
        let client = None;
        Ok(Ok(Self { stream, client }))
    }

    /// Blocks until the server has executed a command with one of these `names`. The names must be
    /// in upper case.
    ///
    /// # Errors
    ///
    /// The connection has failed, or the server has executed nothing for two seconds. The monitor
    /// is unusable afterwards.
    pub fn next_command(&mut self, names: &[&str]) -> io::Result<MonitoredCommand> {
        loop {
            if let Reply::Status(line) = Reply::read(&mut self.stream)?
                && let Some(command) = parse_line(&line, names, &mut self.client)
            {
                return Ok(command);
            }
        }
    }
}

/// Parses a line such as `1700000000.000123 [0 10.0.0.7:40122] "DEL" "key"`, if its command is one
/// of `names`. Updates `client` for every line.
fn parse_line(
    line: &str,
    names: &[&str],
    client: &mut Option<SocketAddr>,
) -> Option<MonitoredCommand> {
    let (head, words) = line.split_once("] \"")?;
    let (time, _) = head.split_once(' ')?;
    let (_, source) = head.rsplit_once(' ')?;
    let is_scripted = source == "lua";
    if !is_scripted {
        *client = source.parse().ok();
    }
    let (name, arguments) = words.split_once('"')?;
    let name = names.iter().find(|one| one.eq_ignore_ascii_case(name))?;
    let (seconds, micros) = time.split_once('.')?;
    let mut words = vec![(*name).to_owned()];
    words.extend(unquote(arguments));
    Some(MonitoredCommand {
        at: Duration::from_secs(seconds.parse().ok()?)
            + Duration::from_micros(micros.parse().ok()?),
        client: *client,
        is_scripted,
        words,
    })
}

/// Splits quoted words, and resolves their escape sequences.
fn unquote(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut bytes = text.bytes();
    while bytes.any(|byte| byte == b'"') {
        let mut word = Vec::new();
        while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
            match byte {
                b'\\' => word.extend(unescape(&mut bytes)),
                plain => word.push(plain),
            }
        }
        words.push(String::from_utf8_lossy_owned(word));
    }
    words
}

/// Reads the rest of an escape sequence after its backslash.
fn unescape(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    Some(match bytes.next()? {
        b'a' => 0x07,
        b'b' => 0x08,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'x' => {
            let digits = [bytes.next()?, bytes.next()?];
            u8::from_str_radix(str::from_utf8(&digits).ok()?, 16).ok()?
        }
        literal => literal,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_a_script_are_attributed_to_the_client_that_called_it() {
        let mut client = None;
        let call = r#"17.000002 [0 [::1]:4711] "evalsha" "f00" "0""#;
        assert_eq!(parse_line(call, &["DEL"], &mut client), None);
        let line = r#"17.000003 [0 lua] "del" "a \"b\"] \"" "" "\xc3\xa4\n\\""#;
        let expected = MonitoredCommand {
            at: Duration::from_micros(17_000_003),
            client: "[::1]:4711".parse().ok(),
            is_scripted: true,
            words: ["DEL", "a \"b\"] \"", "", "ä\n\\"].map(String::from).into(),
        };
        assert_eq!(parse_line(line, &["DEL"], &mut client), Some(expected));
        let local = r#"18.000000 [0 unix:/run/redis.sock] "DEL" "a""#;
        let command = parse_line(local, &["DEL"], &mut client).unwrap();
        assert_eq!((command.client, command.is_scripted), (None, false));
    }
}
