//! Handling of the wake-up commands in the release scripts of lock libraries. Such a script wakes
//! its waiters by publishing a message, or by pushing a 1 onto a list. This server refuses to let
//! clients wait that way, so it can accept these commands and ignore them.

use crate::transaction::split_command;
use redlock_resp::{Reply, Request};

/// The wake-up commands that one run of a script has issued.
#[derive(Debug, Default)]
pub(crate) struct WakeupCommands {
    /// The script's first wake-up command.
    pub(crate) first: Option<Request>,
    wakeup_lists: Vec<Vec<u8>>,
    /// Commands that delete or expire a key other than the script's lock. They are harmless if the
    /// key is a list for waking waiters. But the key may also be another lock.
    commands_on_other_keys: Vec<Request>,
}

impl WakeupCommands {
    /// Returns a fake reply if `request` may be one of the commands with which a script wakes
    /// waiters. Returns `None` for any other command, and for a command on the key `lock`.
    pub(crate) fn intercept(&mut self, request: &[Vec<u8>], lock: &[u8]) -> Option<Reply> {
        let (command, arguments) = split_command(request);
        let reply = match (command, arguments) {
            ("PUBLISH", [_, _]) => Reply::Int(0),
            ("LPUSH", [list, value]) if value == b"1" => {
                self.wakeup_lists.push(list.clone());
                Reply::Int(1)
            }
            ("LTRIM", [_, _, _]) => Reply::ok(),
            ("DEL", [key]) | ("EXPIRE" | "PEXPIRE", [key, _]) if key != lock => {
                self.commands_on_other_keys.push(request.to_vec());
                return Some(Reply::Int(1));
            }
            _ => return None,
        };
        self.first.get_or_insert_with(|| request.to_vec());
        Some(reply)
    }

    /// Returns the script's first command that may delete or expire another lock. Any other key
    /// counts as a possible lock, unless the script used it as a list for waking waiters.
    pub(crate) fn command_on_other_key(&self) -> Option<&Request> {
        let is_other = |request: &&Request| !self.wakeup_lists.contains(&request[1]);
        self.commands_on_other_keys.iter().find(is_other)
    }
}
