//! A run that was skipped because another owner has the lock: what it says, and to whom.

use std::time::Duration;

use redlock_console::output::{setting, short};
use redlock_console::{Audience, Exit, Failure, clock, quote};
use redlock_quorum::{Holder, Inspection, LockError, LockState, Redlock, Taken};

use super::locks::Kind;
use crate::holders;

/// Two runs that begin within this part of `--hold-at-least`, which is a little less than the time between two runs, are
/// the same run on two hosts.
pub(super) const SAME_RUN: u32 = 2;

/// What a run does that is skipped.
pub(super) struct Skipping {
    /// The user may have chosen the code.
    pub(super) exit: Exit,
    pub(super) hold_at_least: Option<Duration>,
    /// When this run began, as [`clock::now`] counts it.
    pub(super) began: u64,
    /// The option `--config`, for advice.
    pub(super) config: String,
}

impl Skipping {
    fn same_run(&self) -> Option<Duration> {
        self.hold_at_least.map(|time| time / SAME_RUN)
    }

    /// Whether the holder began so long before this run that it does the work of an earlier one.
    fn is_of_earlier_run(&self, holder: &Holder) -> bool {
        let held = holder.held().unwrap_or_default();
        let before = held.saturating_sub(clock::since(self.began));
        self.same_run().is_some_and(|same| before > same)
    }

    /// The failure for an attempt. If another owner holds the lock, its name is included where it can be found out.
    pub(super) async fn failure(
        &self,
        redlock: &Redlock,
        kind: Kind,
        keys: &[String],
        error: LockError,
    ) -> Failure {
        let LockError::Contended {
            resource, taken, ..
        } = error.reason()
        else {
            return error.into();
        };
        let found = look(redlock, kind, keys).await;
        if let Some(data) = found.iter().find(|lock| lock.is_other_data()) {
            return Failure::OtherData {
                key: data.resource().to_owned(),
                what: holders::OTHER_DATA,
                exit: self.exit,
            };
        }
        let blocker = self.blocker(kind, &found);
        let text = match &blocker {
            Some(Blocker {
                holder, freed_by, ..
            }) if holder.ended().is_some() => format!(
                "{}; nothing was run. To run it again now: `{freed_by}`, and then this command without --hold-at-least",
                by_whom(kind, &found, taken)
            ),
            Some(Blocker {
                holder, freed_by, ..
            }) if holder.remaining().is_none() => format!(
                "{}; nothing was run. If it is data of an application, give the lock another name. Otherwise `{freed_by}` removes it",
                by_whom(kind, &found, taken)
            ),
            Some(Blocker {
                holder,
                freed_by,
                is_of_earlier_run: true,
            }) => format!(
                "is held by {}, and has been for {}; nothing was run. If the command there hangs, `{freed_by}` ends it. The \
                 setting max_hold ends each command that takes too long",
                holder.owner(),
                short(holder.held().unwrap_or_default())
            ),
            _ => {
                let waited = if let LockError::Timeout { max_wait, .. } = &error {
                    format!(" after waiting {}", setting(*max_wait))
                } else {
                    String::new()
                };
                let held = by_whom(kind, &found, taken);
                format!("{held}{waited}; try again later, or give it longer with --wait")
            }
        };
        let audience = match blocker {
            Some(blocker) if blocker.is_of_earlier_run => Audience::Everybody,
            // No later run would get the lock either.
            Some(blocker) if blocker.holder.remaining().is_none() => Audience::Everybody,
            _ => Audience::Terminal,
        };
        Failure::Held {
            text: format!("{resource:?} {text}"),
            exit: self.exit,
            audience,
        }
    }

    /// The holder that is to be told of: the one that does the work of an earlier run, if there is one.
    fn blocker(&self, kind: Kind, found: &[Inspection]) -> Option<Blocker> {
        let mut blockers: Vec<Blocker> = Vec::new();
        for (number, lock) in found.iter().enumerate() {
            let option = match kind {
                Kind::Slots(_) => format!("--slot {number} "),
                Kind::Shared | Kind::Exclusive if is_read(lock) => "--readers ".to_owned(),
                Kind::Shared | Kind::Exclusive => String::new(),
            };
            let name = quote(lock.resource());
            blockers.extend(holders::of(lock).into_iter().map(|holder| Blocker {
                is_of_earlier_run: self.is_of_earlier_run(&holder),
                freed_by: format!("redlock break {}{option}{name}", self.config),
                holder,
            }));
        }
        blockers.sort_by_key(|blocker| !blocker.is_of_earlier_run);
        blockers.into_iter().next()
    }
}

/// Who keeps a run from its lock.
struct Blocker {
    holder: Holder,
    is_of_earlier_run: bool,
    /// The command that takes the lock from it.
    freed_by: String,
}

/// The locks that were asked for; none if they cannot be looked at.
async fn look(redlock: &Redlock, kind: Kind, keys: &[String]) -> Vec<Inspection> {
    let mut found = Vec::new();
    for key in keys {
        if let Kind::Slots(slots) = kind {
            found.extend(
                redlock
                    .inspect_semaphore(key, slots)
                    .await
                    .unwrap_or_default(),
            );
        } else {
            found.extend(redlock.inspect(key).await);
        }
    }
    found
}

fn is_read(lock: &Inspection) -> bool {
    matches!(lock.state(), LockState::HeldByReaders(_))
}

/// Who holds what was asked for, behind its name.
fn by_whom(kind: Kind, found: &[Inspection], taken: &[Taken]) -> String {
    let another = || "is held by another owner".to_owned();
    match (kind, found) {
        (Kind::Slots(slots), _) => format!("is held {slots} times, by {}", holders::owners(found)),
        (Kind::Exclusive | Kind::Shared, [lock]) => match (holders::told(lock), lock.state()) {
            // Readers do not keep readers out.
            (Some(told), LockState::HeldByReaders(_)) if kind == Kind::Shared => {
                told + ", and wanted by a writer, who comes first"
            }
            (Some(told), _) => told,
            // Released meanwhile, or unknown.
            (None, _) => another(),
        },
        // Of several keys, the nodes have named those that are taken.
        (Kind::Exclusive | Kind::Shared, _) if !taken.is_empty() => {
            let taken: Vec<_> = taken.iter().map(ToString::to_string).collect();
            format!("is taken: {}", taken.join(", "))
        }
        (Kind::Exclusive | Kind::Shared, _) => another(),
    }
}
