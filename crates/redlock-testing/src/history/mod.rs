//! A checker for the history that the clients of a run recorded: whether two clients ever held the
//! same resource, whether fencing tokens grew, whether waiters acquired locks after the faults, and
//! whether keys outlived their release.
//!
//! Every check is a pure function of what the caller recorded. Times are nanoseconds of **one clock
//! for all clients**: `CLOCK_BOOTTIME` or `CLOCK_MONOTONIC` on one machine, or the simulated time
//! in a simulation. Never use a wall clock that may be stepped, or the clocks of several machines.
//!
//! # Recording
//!
//! A recorded window must lie inside the real one, so that the recording itself never causes a
//! violation:
//!
//! | field | sampled |
//! |---|---|
//! | [`requested_at`](Section::requested_at) | before the call that acquires the lock |
//! | [`acquired_at`](Section::acquired_at) | after that call returned |
//! | [`deadline`](Section::deadline) | from the guard, last read just before the section ends if the lease is renewed |
//! | [`ended_at`](Section::ended_at) | before the call that releases the lock, or when the loss is noticed |
//!
//! # Examples
//!
//! ```
//! use redlock_quorum::testing::history::{Section, Sharing, check};
//!
//! let section = |client: &str, acquired_at, ended_at, token| Section {
//!     client: client.to_owned(),
//!     resource: "invoice:42".to_owned(),
//!     sharing: Sharing::Exclusive,
//!     requested_at: acquired_at - 1,
//!     acquired_at,
//!     deadline: acquired_at + 100,
//!     ended_at: Some(ended_at),
//!     fencing_token: Some(token),
//! };
//! check(&[section("a", 10, 20, 7), section("b", 25, 40, 8)]).assert_ok();
//!
//! let verdict = check(&[section("a", 10, 30, 7), section("b", 25, 40, 8)]);
//! assert!(verdict.to_string().contains("both held invoice:42"));
//! ```

mod breach;
#[cfg(test)]
mod brute_force_tests;
mod critical_section;
mod exclusion;
mod fencing;
mod loss;
mod permits;
mod progress;
#[cfg(test)]
mod tests;
mod verdict;
mod writes;

#[allow(deprecated, reason = "for programs that use this name")]
pub use crate::deprecated::Loss;
pub use breach::{Assumption, Breach};
pub use critical_section::{Section, Sharing};
pub use loss::{LossNotice, Standstill, check_losses};
pub use permits::check_permits;
pub use progress::{LeftKey, Waiter, check_left_keys, check_progress, check_progress_of};
pub use verdict::{OVERLAP_LIMIT, Order, Verdict, Violation};
pub use writes::{Answer, Write, check_writes};

/// Checks mutual exclusion and fencing tokens.
///
/// - No two validity windows of a resource overlap, unless both are [`Sharing::Shared`].
/// - No two sections of a resource have the same fencing token.
/// - Fencing tokens grow. A section that was requested after another one had been acquired has the
///   larger token ([`Order::Requested`]). A section whose window began after another window had
///   ended has the larger token, unless both are shared ([`Order::Ended`]). Sections without a
///   token are ignored.
/// - No section ended before it was acquired, or was acquired before it was requested. Such a
///   history was recorded incorrectly.
///
/// All overlaps are reported, up to [`OVERLAP_LIMIT`] in total. If a section's fencing token is
/// smaller than several earlier tokens, only the largest of these is reported. Takes O(n log n +
/// reported overlaps).
pub fn check(sections: &[Section]) -> Verdict {
    let mut overlaps = Vec::new();
    let mut tokens = Vec::new();
    for sections in critical_section::group_by_resource(sections).values() {
        overlaps.extend(exclusion::find_overlaps(
            sections,
            OVERLAP_LIMIT - overlaps.len(),
        ));
        tokens.extend(fencing::find_token_violations(sections));
    }
    let misrecorded = critical_section::check_time_order(sections);
    Verdict::new(sections.len(), misrecorded.chain(overlaps).chain(tokens))
}
