//! Why a command is not carried out, and the words by which clients know what to do.

use crate::log_limit::seldom;
use crate::metrics;

/// Why a command is not carried out.
///
/// PHP's extension answers `false` for an error that begins with `ERR`, and throws the others. `false` also means "somebody
/// has the lock" and "the key was new". So only what one Redis of our version would say as well begins with `ERR`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// What one Redis would say as well, with its code.
    Redis(String),
    /// One Redis would do it, and it has nothing to do with locks.
    NotServed(String),
    /// One Redis would do it, and a quorum cannot, or should not.
    Lock(String),
    /// Too few nodes have answered.
    Outage(String),
}

impl Refusal {
    pub(crate) fn redis(text: &str) -> Self {
        Self::Redis(text.to_owned())
    }

    /// That of a command, in capitals.
    pub(crate) fn unknown(command: &str) -> Self {
        Self::NotServed(format!("unknown command '{command}': {FOR_LOCKS}"))
    }

    /// Clients ask for subcommands of any version, and do without.
    pub(crate) fn subcommand(command: &str, subcommand: &str) -> Self {
        Self::Redis(format!(
            "ERR unknown subcommand '{subcommand}' of '{command}': {FOR_LOCKS}"
        ))
    }

    /// That of arguments. Clients look for the words, and go on to a script.
    pub(crate) fn syntax(what: &str) -> Self {
        Self::Redis(format!("ERR syntax error: {what}"))
    }

    pub(crate) fn arguments(command: &str) -> Self {
        let command = command.to_lowercase();
        Self::Redis(format!(
            "ERR wrong number of arguments for '{command}' command"
        ))
    }

    pub(crate) fn text(&self) -> String {
        match self {
            Self::Redis(text) => text.clone(),
            Self::NotServed(text) | Self::Lock(text) => format!("REFUSED {text}"),
            Self::Outage(text) => format!("UNAVAILABLE {text}"),
        }
    }

    /// As an answer to a command of a transaction. PHP's extension would throw other errors, and stay within the
    /// transaction, where it returns an object for each command, which programs take for "yes".
    pub(crate) fn of_queued(&self) -> Self {
        Self::Redis(format!("ERR not in a transaction: {}", self.text()))
    }

    /// As an answer to `EXEC`. Clients take any list for "done", also one of errors, and some know this error alone.
    pub(crate) fn text_of_transaction(&self) -> String {
        format!("EXECABORT Transaction discarded: {}", self.text())
    }

    /// Counts the refusal, and logs it.
    pub(crate) fn report(&self, command: &str) {
        let kind = match self {
            Self::Redis(_) => "mistake",
            Self::NotServed(_) => "not served",
            Self::Lock(_) => "lock",
            Self::Outage(_) => "no quorum",
        };
        metrics::refused(kind);
        seldom(kind, format_args!("refused {command}: {}", self.text()));
    }
}

const FOR_LOCKS: &str = "this address is for locks, and keeps no other data";
