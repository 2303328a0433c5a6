//! The mutual exclusion check: no two validity windows of one resource may overlap.

use super::critical_section::{Section, Sharing};
use super::verdict::Violation;

/// Finds overlaps among the sections of one resource, which must be sorted by acquisition time.
/// Stops after `limit` overlaps, because every pair of sections may overlap.
pub(super) fn find_overlaps(sections: &[&Section], limit: usize) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut exclusive: Vec<&Section> = Vec::new();
    let mut shared: Vec<&Section> = Vec::new();
    for later in sections.iter().copied() {
        if later.window().is_empty() {
            continue;
        }
        let is_held = |earlier: &&Section| earlier.window().end > later.acquired_at;
        exclusive.retain(is_held);
        let mut excluded = exclusive.clone();
        match later.sharing {
            Sharing::Exclusive => {
                // Drop the readers that have ended. Do this only when the current section is
                // exclusive: doing it for every section would take quadratic time with many
                // concurrent readers.
                shared.retain(is_held);
                excluded.extend(&shared);
                exclusive.push(later);
            }
            Sharing::Shared => shared.push(later),
        }
        for earlier in excluded {
            if found.len() == limit {
                return found;
            }
            found.push(Violation::Overlap {
                earlier: earlier.clone(),
                later: later.clone(),
            });
        }
    }
    found
}
