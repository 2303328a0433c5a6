//! The message for a run that was skipped because another owner holds the lock, and the decision
//! whether to print it.

use std::time::Duration;

use futures::future::try_join_all;
use redlock_console::output::{setting, short};
use redlock_console::{Audience, CommandTarget, Exit, Failure, clock};
use redlock_quorum::internal::finished_work_left;
use redlock_quorum::{Holder, Inspection, LockError, LockState, Redlock, Taken};

use super::locks::LockKind;
use crate::holder_format;
use crate::subcommands::run::options::Client;

/// Used to decide whether two hosts are executing the same scheduled run. Start times within one
/// run differ by at most `--hold-at-least / SAME_RUN_DIVISOR`. Different runs are further apart,
/// because `--hold-at-least` is slightly less than the interval between scheduled runs.
pub(crate) const SAME_RUN_DIVISOR: u32 = 2;

/// How often a waiting host checks whether the job has finished. The first check comes after this
/// time too, so that a run that gets its lock at once sends none.
const FINISH_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The information needed to report a skipped run.
pub(crate) struct SkipContext {
    /// The exit code of a skipped run, which `--conflict-exit-code` may override.
    pub(crate) exit: Exit,
    pub(crate) hold_at_least: Option<Duration>,
    /// When this run began, from [`clock::now`].
    pub(crate) began: u64,
}

impl SkipContext {
    fn same_run_window(&self) -> Option<Duration> {
        self.hold_at_least.map(|time| time / SAME_RUN_DIVISOR)
    }

    /// Whether `holder` belongs to an earlier scheduled run. It does if it acquired the lock more
    /// than `same_run_window` before this run began.
    fn is_of_earlier_run(&self, holder: &Holder) -> bool {
        let held = holder.held().unwrap_or_default();
        let before = held.saturating_sub(clock::since(self.began));
        self.same_run_window().is_some_and(|same| before > same)
    }

    /// Whether a lock with `left` to go outlasts this run's `wait`.
    fn outlasts(&self, left: Duration, wait: Duration) -> bool {
        wait < left + clock::since(self.began)
    }

    /// Returns once a finished run keeps one of `keys` beyond `wait`. A host that waited on could get
    /// the lock only after a data loss, and would then repeat the job.
    pub(crate) async fn wait_for_finished_run(
        &self,
        redlock: &Redlock,
        keys: &[String],
        wait: Duration,
    ) {
        loop {
            tokio::time::sleep(FINISH_POLL_INTERVAL).await;
            for key in keys {
                if let Ok(Some(holder)) = redlock.holder(key).await
                    && holder.ended().is_some()
                    && let Some(left) = holder.remaining()
                    && self.outlasts(left, wait)
                {
                    return;
                }
            }
        }
    }

    /// Checks that no node remembers a run whose `--hold-at-least` outlasts `wait`, the time for which
    /// this run would have waited for it. A quorum can lack the keys of that run after a data loss.
    pub(crate) async fn check_not_finished(
        &self,
        client: &Client,
        keys: &[String],
        wait: Duration,
    ) -> Result<(), Failure> {
        let Some(hold) = self.hold_at_least.filter(|hold| wait < *hold) else {
            return Ok(());
        };
        let redlock = &client.redlock;
        let reads = keys
            .iter()
            .map(|key| finished_work_left(redlock, key, hold));
        for (key, left) in keys.iter().zip(try_join_all(reads).await?) {
            if left.is_some_and(|left| self.outlasts(left, wait)) {
                // Always reported, because an operator may have broken the lock to get this run.
                return Err(Failure::Held {
                    text: format!(
                        "{key:?} has run within --hold-at-least, although only some nodes still \
                         have its key; nothing was run. The other nodes have lost the key, or \
                         `redlock break` has missed a node. To rerun the job now, run {}, and then \
                         repeat this command without --hold-at-least",
                        client.target.command("break", Some(key))
                    ),
                    exit: self.exit,
                    audience: Audience::Everybody,
                });
            }
        }
        Ok(())
    }

    /// Converts the error of a failed attempt into a [`Failure`].
    pub(crate) async fn failure_from_error(
        &self,
        client: &Client,
        kind: LockKind,
        keys: &[String],
        error: LockError,
    ) -> Failure {
        if error.is_contended() {
            return self.held_failure(client, kind, keys, Some(&error)).await;
        }
        // Application data denies a try, but is no holder.
        let is_denied = error
            .votes()
            .is_some_and(|it| it.denials().next().is_some());
        if is_denied
            && let found = inspect_locks(&client.redlock, kind, keys).await
            && let Some(failure) = self.other_data_failure(&found)
        {
            return failure;
        }
        error.into()
    }

    /// The failure for the first of `locks` whose key holds an application's data.
    fn other_data_failure(&self, locks: &[Inspection]) -> Option<Failure> {
        let data = locks.iter().find(|lock| lock.is_other_data())?;
        Some(Failure::OtherData {
            key: data.resource().to_owned(),
            what: holder_format::OTHER_DATA_ADVICE,
            exit: self.exit,
        })
    }

    /// Builds the failure for a lock that another owner holds. The message names that owner where
    /// possible.
    pub(crate) async fn held_failure(
        &self,
        client: &Client,
        kind: LockKind,
        keys: &[String],
        error: Option<&LockError>,
    ) -> Failure {
        let taken = match error.map(LockError::reason) {
            Some(LockError::Contended { taken, .. }) => &taken[..],
            _ => &[],
        };
        let mut keys = keys.to_vec();
        keys.sort_unstable();
        keys.dedup();
        let resource = keys.join(", ");
        let found = inspect_locks(&client.redlock, kind, &keys).await;
        if let Some(failure) = self.other_data_failure(&found) {
            return failure;
        }
        let blocker = self.select_blocker(&client.target, kind, &found);
        let text = match &blocker {
            Some(Blocker {
                holder,
                break_command: freed_by,
                ..
            }) if holder.ended().is_some() => format!(
                "{}; nothing was run. To rerun the job now, run {freed_by}, and then repeat \
                 this command without --hold-at-least",
                describe_holders(kind, &found, taken)
            ),
            Some(Blocker {
                holder,
                break_command: freed_by,
                ..
            }) if holder.remaining().is_none() => format!(
                "{}; nothing was run. {}",
                describe_holders(kind, &found, taken),
                holder_format::advice_for_key_without_expiry(freed_by)
            ),
            Some(Blocker {
                holder,
                break_command: freed_by,
                is_of_earlier_run: true,
            }) => format!(
                "is held by {}, and has been for {}; nothing was run. If that run hangs, \
                 terminate it with {freed_by}. To terminate long runs automatically, set \
                 max_hold",
                holder.owner(),
                short(holder.held().unwrap_or_default())
            ),
            _ => {
                let waited = if let Some(LockError::Timeout { max_wait, .. }) = error {
                    format!(" after waiting {}", setting(*max_wait))
                } else {
                    String::new()
                };
                let held = describe_holders(kind, &found, taken);
                format!("{held}{waited}; try again later, or allow more time with --wait")
            }
        };
        let audience = match blocker {
            Some(blocker) if blocker.is_of_earlier_run => Audience::Everybody,
            // Report a key without an expiry even in cron jobs, because it blocks all later runs
            // too.
            Some(blocker) if blocker.holder.remaining().is_none() => Audience::Everybody,
            _ => Audience::Terminal,
        };
        Failure::Held {
            text: format!("{resource:?} {text}"),
            exit: self.exit,
            audience,
        }
    }

    /// Selects the holder to report, preferring one that belongs to an earlier scheduled run.
    fn select_blocker(
        &self,
        target: &CommandTarget,
        kind: LockKind,
        found: &[Inspection],
    ) -> Option<Blocker> {
        let mut blockers: Vec<Blocker> = Vec::new();
        for (number, lock) in found.iter().enumerate() {
            let subcommand = match kind {
                LockKind::Slots(_) => format!("break --slot {number}"),
                LockKind::Shared | LockKind::Exclusive if is_held_by_readers(lock) => {
                    "break --readers".to_owned()
                }
                LockKind::Shared | LockKind::Exclusive => {
                    holder_format::break_subcommand(lock).to_owned()
                }
            };
            blockers.extend(
                holder_format::current_holders(lock)
                    .into_iter()
                    .map(|holder| Blocker {
                        is_of_earlier_run: self.is_of_earlier_run(&holder),
                        break_command: target.command(&subcommand, Some(lock.resource())),
                        holder,
                    }),
            );
        }
        blockers.sort_by_key(|blocker| !blocker.is_of_earlier_run);
        blockers.into_iter().next()
    }
}

/// A holder that prevents this run from acquiring its lock.
struct Blocker {
    holder: Holder,
    is_of_earlier_run: bool,
    /// The `redlock break` command line that removes this holder.
    break_command: String,
}

/// Inspects the requested locks or slots. Omits any that cannot be inspected.
async fn inspect_locks(redlock: &Redlock, kind: LockKind, keys: &[String]) -> Vec<Inspection> {
    let mut found = Vec::new();
    for key in keys {
        if let LockKind::Slots(slots) = kind {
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

fn is_held_by_readers(lock: &Inspection) -> bool {
    matches!(lock.state(), LockState::HeldByReaders(_))
}

/// Describes the holders in a phrase that follows the lock's name, such as "is held by ...".
fn describe_holders(kind: LockKind, found: &[Inspection], taken: &[Taken]) -> String {
    let another = || "is held by another owner".to_owned();
    match (kind, found) {
        (LockKind::Slots(slots), _) => format!(
            "has all {slots} slots held by {}",
            holder_format::format_owners(found)
        ),
        (LockKind::Exclusive | LockKind::Shared, [lock]) => {
            match (holder_format::describe_holder(lock), lock.state()) {
                // Readers do not block other readers, so a waiting writer must be the cause.
                (Some(description), LockState::HeldByReaders(_)) if kind == LockKind::Shared => {
                    description + ", and a waiting writer blocks new readers"
                }
                (Some(description), _) => description,
                // The lock has been released in the meantime, or its state is unknown.
                (None, _) => another(),
            }
        }
        (LockKind::Exclusive | LockKind::Shared, _) => {
            let held = found.iter().filter_map(|lock| {
                let holder = holder_format::current_holders(lock).pop()?;
                Some(format!("{:?} by {:?}", lock.resource(), holder.owner()))
            });
            let mut held: Vec<_> = held.collect();
            // While nodes are down, only the denials may name a holder.
            if held.is_empty() {
                held.extend(taken.iter().map(ToString::to_string));
            }
            if held.is_empty() {
                return another();
            }
            format!("is partly or fully held: {}", held.join(", "))
        }
    }
}
