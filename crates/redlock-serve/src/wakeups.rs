//! How the release script of a library wakes those who wait for the lock: it sends a message, or puts a 1 into a list.
//! Waiting in this way is refused here, so that nothing has to come of it.

use crate::transaction::split;
use redlock_resp::{Reply, Request};

/// The signals of one run of a script.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    /// The first command that was one.
    pub(crate) first: Option<Request>,
    lists: Vec<Vec<u8>>,
    /// Commands that delete a list, or set its time; or another lock.
    others: Vec<Request>,
}

impl Signals {
    /// Answers a command if it may be part of a signal, and not about `lock`.
    pub(crate) fn answer(&mut self, request: &[Vec<u8>], lock: &[u8]) -> Option<Reply> {
        let (command, arguments) = split(request);
        let reply = match (command, arguments) {
            ("PUBLISH", [_, _]) => Reply::Int(0),
            ("LPUSH", [list, value]) if value == b"1" => {
                self.lists.push(list.clone());
                Reply::Int(1)
            }
            ("LTRIM", [_, _, _]) => Reply::ok(),
            ("DEL", [key]) | ("EXPIRE" | "PEXPIRE", [key, _]) if key != lock => {
                self.others.push(request.to_vec());
                return Some(Reply::Int(1));
            }
            _ => return None,
        };
        self.first.get_or_insert_with(|| request.to_vec());
        Some(reply)
    }

    /// A command about a key that is none of the lists.
    pub(crate) fn other(&self) -> Option<&Request> {
        let is_other = |request: &&Request| !self.lists.contains(&request[1]);
        self.others.iter().find(is_other)
    }
}
