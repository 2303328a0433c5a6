//! The interface for Rust functions that replace Lua scripts.

use crate::commands::{self, CommandSource};
use crate::state::{CommandCall, State};
use redlock_resp::Reply;

/// A Rust implementation of a script; see [`Settings::scripts`](crate::Settings::scripts).
pub type Native = fn(&mut Redis<'_>) -> Reply;

/// The context of a [`Native`] script: its keys and arguments, and access to the server.
pub struct Redis<'a> {
    /// The script's `KEYS`.
    pub keys: &'a [Vec<u8>],
    /// The script's `ARGV`.
    pub arguments: &'a [Vec<u8>],
    state: &'a mut State,
    call: CommandCall<'a>,
}

impl<'a> Redis<'a> {
    pub(super) fn new(
        keys: &'a [Vec<u8>],
        arguments: &'a [Vec<u8>],
        state: &'a mut State,
        call: CommandCall<'a>,
    ) -> Self {
        Self {
            keys,
            arguments,
            state,
            call,
        }
    }

    /// Runs a command like `redis.pcall`: an error is returned as an ordinary reply.
    pub fn call(&mut self, command: &[&[u8]]) -> Reply {
        let arguments: Vec<_> = command.iter().map(|argument| argument.to_vec()).collect();
        let call = CommandCall {
            arguments: &arguments,
            ..self.call
        };
        commands::run_command(
            self.state,
            &call,
            CommandSource::Script { has_written: true },
        )
    }
}
