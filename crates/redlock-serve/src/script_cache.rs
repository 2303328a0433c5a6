//! The scripts that clients have sent, by their hashes. Clients send a script again that is not known.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// How many scripts are known. With one more, all are forgotten.
const SCRIPTS_MAX: usize = 256;

/// The scripts that are known.
#[derive(Debug, Default)]
pub(crate) struct Scripts(Mutex<HashMap<String, Arc<[u8]>>>);

impl Scripts {
    /// Remembers a script, and returns its hash.
    pub(crate) fn load(&self, text: &[u8]) -> String {
        let hash = sha1_smol::Sha1::from(text).digest().to_string();
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !known.contains_key(&hash) {
            if known.len() == SCRIPTS_MAX {
                known.clear();
            }
            known.insert(hash.clone(), text.into());
        }
        hash
    }

    /// The script of a hash, in letters of any case.
    pub(crate) fn find(&self, hash: &[u8]) -> Option<Arc<[u8]>> {
        let hash = std::str::from_utf8(hash).ok()?.to_ascii_lowercase();
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&hash)
            .cloned()
    }
}
