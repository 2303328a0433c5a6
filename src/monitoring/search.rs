//! The search for the names of locks, and for the slots that a semaphore has in use.

use std::collections::{BTreeMap, BTreeSet};

use super::NodeResult;
use crate::group::NodeGroup;
use crate::node::{FoundKey, inspect_slots, scan_keys};
use crate::types::{
    KeyPrefix, PERMITS_MAX, Resource, name_of_key, name_of_semaphore_key, parse_slot_key,
};

/// The number of names at which a search stops. The result is meant for people to read.
const NAMES_MAX: usize = 10_000;

/// The names that a scan has found on one node.
#[derive(Debug, Default)]
pub struct FoundNames {
    /// The locks and semaphores that have keys, each with the numbers of its slots that have keys.
    pub with_keys: BTreeMap<String, BTreeSet<usize>>,
    /// The semaphores of which a permit was acquired lately. A scan can miss all permits of a busy
    /// semaphore, because it finds only the keys that exist throughout.
    pub used_semaphores: BTreeSet<String>,
}

impl FoundNames {
    fn add_key(&mut self, key: &str, prefix: &KeyPrefix, name_prefix: &str) {
        let is_wanted = |name: &&str| name.starts_with(name_prefix);
        if let Some(name) = name_of_key(key, prefix).filter(is_wanted) {
            let slot = parse_slot_key(key).map(|(number, _)| number);
            let slots = self.with_keys.entry(name.to_owned()).or_default();
            slots.extend(slot.filter(|number| *number < PERMITS_MAX));
        } else if let Some(name) = name_of_semaphore_key(key, prefix).filter(is_wanted)
            && self.used_semaphores.len() < NAMES_MAX
        {
            self.used_semaphores.insert(name.to_owned());
        }
    }
}

impl NodeGroup {
    /// Scans each node for the locks and semaphores whose names start with `name_prefix`.
    pub(crate) async fn list_lock_names(&self, name_prefix: &str) -> Vec<NodeResult<FoundNames>> {
        let prefix = &self.settings.key_prefix;
        let part = &format!("{}{name_prefix}", prefix.as_str());
        self.query_each_node(|link| async move {
            let mut found = FoundNames::default();
            let mut cursor = 0;
            loop {
                let scan = scan_keys(part, cursor);
                let (next, keys) = self.send_to_node(link.clone(), scan).await?;
                for key in keys.iter().filter_map(|key| std::str::from_utf8(key).ok()) {
                    found.add_key(key, prefix, name_prefix);
                }
                cursor = next;
                if cursor == 0 || found.with_keys.len() >= NAMES_MAX {
                    return Ok(found);
                }
            }
        })
        .await
    }

    /// Returns the slots that have a key on any node that replies. Sends one read to each node.
    pub(crate) async fn slots_with_keys(&self, semaphore: &Resource) -> BTreeSet<usize> {
        let read = inspect_slots(semaphore);
        let reading = self.query_each_node(|link| self.send_to_node(link, read.clone()));
        let replies = reading
            .await
            .into_iter()
            .filter_map(|node| node.result.ok());
        let slots = replies.flat_map(|slots| slots.into_iter().enumerate());
        let with_keys = slots.filter(|(_, slot)| slot.key != FoundKey::Absent);
        with_keys.map(|(number, _)| number).collect()
    }
}
