//! The credentials for the voters of master discovery.

use std::sync::atomic::{AtomicBool, Ordering};

use super::login::AsyncSupplier;
use crate::error::NodeFailure;
use crate::types::Login;
use crate::types::sync::Mutex;

/// The credentials that all voters of a node share. They are reused until a voter refuses them,
/// because a provider may take longer than a voter has to reply.
pub(super) struct VoterLogin {
    supplier: AsyncSupplier<Login>,
    current: Mutex<Login>,
    is_stale: AtomicBool,
}

impl VoterLogin {
    pub(super) fn new(supplier: AsyncSupplier<Login>) -> Self {
        Self {
            supplier,
            current: Mutex::new(Login::without_expiry(None, None)),
            is_stale: AtomicBool::new(true),
        }
    }

    pub(super) fn get(&self) -> Login {
        self.current.lock().clone()
    }

    pub(super) fn set(&self, login: Login) {
        *self.current.lock() = login;
        self.is_stale.store(false, Ordering::Relaxed);
    }

    pub(super) fn handle_refused(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Fetches credentials if there are none yet, or if a voter has refused them. Cancel safe.
    pub(super) async fn refresh_if_stale(&self) -> Result<(), NodeFailure> {
        if self.is_stale.load(Ordering::Relaxed) {
            self.set((self.supplier)().await?);
        }
        Ok(())
    }
}
