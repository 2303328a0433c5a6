//! The record of a critical section: the period in which one client held one resource.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use super::verdict::{TimeFormat, Violation};

/// A critical section: a period in which a client believed that it held a lock. All times are in
/// nanoseconds, and must come from the same clock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Section {
    /// The holder's name: any text that is unique to the client.
    pub client: String,
    /// The name of the lock that was held. For a semaphore, use a different name for each slot,
    /// because the semaphore as a whole may have several holders.
    pub resource: String,
    /// Whether others may hold the resource at the same time.
    pub sharing: Sharing,
    /// The time just before the call that acquired the lock.
    pub requested_at: u64,
    /// The time just after the acquiring call returned.
    pub acquired_at: u64,
    /// The guard's deadline after the last renewal.
    pub deadline: u64,
    /// When the client stopped relying on the lock: just before it called release, or when it
    /// learned of the loss. If neither happened, this is `None`, and the lock counts as held until
    /// the deadline.
    pub ended_at: Option<u64>,
    /// The guard's fencing token, if there is one.
    pub fencing_token: Option<u64>,
}

/// Whether a section is exclusive or shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Sharing {
    /// The section must not overlap any other section of the same lock. Use this for a mutex, a
    /// writer, a leader, or one slot of a semaphore.
    #[default]
    Exclusive,
    /// The section may overlap other shared sections, but no exclusive one. Use this for a reader.
    Shared,
}

impl Section {
    /// The section's *validity window*: the period in which the client could rely on the lock. It
    /// starts at `acquired_at`, and ends just before `deadline` or `ended_at`, whichever is
    /// earlier. The window is empty if the acquisition was recorded after the deadline. That is not
    /// a violation: the client was paused, and its guard is no longer valid.
    pub fn window(&self) -> Range<u64> {
        let end = self
            .ended_at
            .map_or(self.deadline, |ended_at| ended_at.min(self.deadline));
        self.acquired_at..end
    }

    /// Describes the section as a sentence fragment: its client, window and fencing token.
    pub(super) fn describe(&self, times: TimeFormat) -> String {
        let Range { start, end } = self.window();
        let token = self.fencing_token;
        let token = token.map_or_default(|token| format!(" with token {token}"));
        format!(
            "{} from {} to {}{token}",
            self.client,
            times.format_instant(start),
            times.format_instant(end)
        )
    }
}

impl fmt::Display for Section {
    /// Formats the section as a sentence fragment: `a from 0.000000010 s to 0.000000020 s`,
    /// followed by the fencing token if there is one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(TimeFormat::RECORDED))
    }
}

/// Groups the sections by resource, and sorts each group by acquisition time.
pub(super) fn group_by_resource(sections: &[Section]) -> BTreeMap<&str, Vec<&Section>> {
    let mut resources: BTreeMap<&str, Vec<&Section>> = BTreeMap::new();
    for section in sections {
        resources
            .entry(&section.resource)
            .or_default()
            .push(section);
    }
    for sections in resources.values_mut() {
        sections.sort_by_key(|section| section.acquired_at);
    }
    resources
}

/// Reports sections whose times are in an impossible order.
pub(super) fn check_time_order(sections: &[Section]) -> impl Iterator<Item = Violation> {
    let is_wrong = |section: &&Section| {
        section.acquired_at < section.requested_at
            || section
                .ended_at
                .is_some_and(|end| end < section.acquired_at)
    };
    sections
        .iter()
        .filter(is_wrong)
        .map(|section| Violation::Misrecorded {
            section: section.clone(),
        })
}
