//! The cache of the scripts that clients have sent, by SHA-1 hash. A script may be evicted at any
//! time, because clients resend it after a `NOSCRIPT` error.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The maximum number of cached scripts. Adding one more clears the cache.
const SCRIPTS_MAX: usize = 256;

/// The source text of the cached scripts, by hash.
#[derive(Debug, Default)]
pub(crate) struct ScriptCache(Mutex<HashMap<String, Arc<[u8]>>>);

impl ScriptCache {
    /// Caches a script, and returns its hash.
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

    /// Looks up a script by its hexadecimal hash, ignoring case.
    pub(crate) fn find(&self, hash: &[u8]) -> Option<Arc<[u8]>> {
        let hash = std::str::from_utf8(hash).ok()?.to_ascii_lowercase();
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&hash)
            .cloned()
    }
}
