//! The commands about locks. They need no state of their connection, so that any number can run at a time.

use std::net::IpAddr;
use std::sync::Arc;

use crate::backend::Lock;
use crate::refusal::Refusal;
use crate::transaction::{Draft, Held, names, number, split, word};
use crate::{Shared, lua};
use redlock_resp::{Reply, Request};

/// The longest value of a lock, and how many arguments of a script may be one.
const VALUE_BYTES_MAX: usize = 512;
const VALUES_MAX: usize = 3;

/// How many locks a command may name. They are asked for one after the other.
const NAMES_MAX: usize = 1024;

/// Who sends commands about locks.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) server: Arc<Shared>,
    /// The number of the connection.
    pub(crate) connection: u64,
    pub(crate) host: IpAddr,
}

impl Client {
    pub(crate) fn lock(&self, name: &[u8]) -> Result<Lock, Refusal> {
        Lock::new(self, name)
    }

    /// The locks that a command is about, from the moment at which it came.
    pub(crate) fn locks(&self, request: &Request) -> Result<Vec<Lock>, Refusal> {
        let names = names(request);
        if names.len() > NAMES_MAX {
            return Err(Refusal::Lock(format!(
                "a command names at most {NAMES_MAX} locks here, and this one {}",
                names.len()
            )));
        }
        names.into_iter().map(|name| self.lock(name)).collect()
    }

    /// Runs a command about these locks.
    ///
    /// # Errors
    ///
    /// It is not served, or it is not known who holds the lock.
    pub(crate) async fn run(&self, request: &Request, locks: &[Lock]) -> Result<Reply, Refusal> {
        let (command, arguments) = split(request);
        match (command, locks) {
            ("EVAL" | "EVALSHA", _) => self.evaluate(command, arguments, locks).await,
            ("DEL" | "UNLINK" | "EXISTS" | "MGET", [_, _, ..]) => {
                let mut replies = Vec::new();
                for (lock, name) in locks.iter().zip(arguments) {
                    let one = vec![request[0].clone(), name.clone()];
                    replies.push(lock.run(&one).await?);
                }
                if command == "MGET" {
                    let values = replies.iter().flat_map(Reply::items);
                    return Ok(Reply::Array(values.cloned().collect()));
                }
                let done = replies.iter().filter(|reply| **reply == Reply::Int(1));
                Ok(Reply::count(done.count()))
            }
            (_, [lock]) => lock.run(request).await,
            // Says what is wrong.
            _ => Draft::new(b"", None, std::time::Duration::ZERO).call(request),
        }
    }

    async fn evaluate(
        &self,
        command: &str,
        arguments: &[Vec<u8>],
        locks: &[Lock],
    ) -> Result<Reply, Refusal> {
        let [script, count, rest @ ..] = arguments else {
            return Err(Refusal::arguments(command));
        };
        let count = usize::try_from(number(count)?)
            .map_err(|_| Refusal::redis("ERR Number of keys can't be negative"))?;
        let (keys, arguments) = rest.split_at_checked(count).ok_or_else(|| {
            Refusal::redis("ERR Number of keys can't be greater than number of args")
        })?;
        let scripts = &self.server.scripts;
        let text = if command == "EVAL" {
            scripts.load(script);
            script.as_slice().into()
        } else {
            scripts
                .find(script)
                .ok_or_else(|| Refusal::redis("NOSCRIPT No matching script. Please use EVAL."))?
        };
        let run = |draft: &mut Draft<'_>| lua::run(&text, keys, arguments, draft);
        let Some(lock) = locks.first() else {
            // It has no lock, and may compute something.
            let mut draft = Draft::new(b"", None, std::time::Duration::ZERO);
            let reply = run(&mut draft);
            return draft.into_change().and(reply);
        };
        // Most scripts take a free lock, or compare the value with an argument.
        let values = arguments
            .iter()
            .filter(|value| value.len() <= VALUE_BYTES_MAX);
        let values = values.take(VALUES_MAX);
        let mut likely: Vec<_> = values.map(|value| Some(Held::of_value(value))).collect();
        let free_at = if lock.is_remembered() {
            likely.len()
        } else {
            0
        };
        likely.insert(free_at, None);
        lock.change(&likely, run).await
    }

    /// `SCRIPT`.
    pub(crate) fn manage_scripts(&self, arguments: &[Vec<u8>]) -> Result<Reply, Refusal> {
        let scripts = &self.server.scripts;
        let Some((subcommand, texts)) = arguments.split_first() else {
            return Err(Refusal::arguments("SCRIPT"));
        };
        match (&*word(subcommand), texts) {
            ("LOAD", [text]) => Ok(Reply::text(&scripts.load(text))),
            ("EXISTS", hashes) => {
                let is_known = |hash: &Vec<u8>| Reply::Int(scripts.find(hash).is_some().into());
                Ok(Reply::Array(hashes.iter().map(is_known).collect()))
            }
            // Each script is sent again where it is not known.
            ("FLUSH", _) => Ok(Reply::ok()),
            (other, _) => Err(Refusal::subcommand("SCRIPT", other)),
        }
    }
}
