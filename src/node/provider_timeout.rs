//! The timeout for calls of a node's credentials provider.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::NodeContext;
use crate::error::NodeFailure;

/// The time that a slow provider gets, as a multiple of the connect timeout. A cloud SDK may try
/// several sources, each with a timeout of some seconds, before it has its first token.
const SLOW_PROVIDER_FACTOR: u32 = 30;

/// The timeout for a provider. It is generous, unless the previous call took less than the connect
/// timeout. A late call of a fast provider has probably hung, and must be retried before held locks
/// expire.
#[derive(Default)]
pub(super) struct ProviderTimeout {
    was_fast: AtomicBool,
}

impl ProviderTimeout {
    /// Awaits `call` until the timeout.
    pub(super) async fn run<T>(
        &self,
        context: &NodeContext,
        call: impl Future<Output = Result<T, NodeFailure>>,
    ) -> Result<T, NodeFailure> {
        let mut limit = context.connect_timeout;
        if !self.was_fast.swap(false, Ordering::Relaxed) {
            limit = limit.saturating_mul(SLOW_PROVIDER_FACTOR);
        }
        let began = context.env.now();
        let result = tokio::time::timeout(limit, call).await;
        let result = result.map_err(|_| no_credentials_within(limit))?;
        let is_fast = began.until(context.env.now()) < context.connect_timeout;
        self.was_fast.store(is_fast, Ordering::Relaxed);
        result
    }
}

/// The failure of a provider that has not answered within `limit`.
pub(super) fn no_credentials_within(limit: Duration) -> NodeFailure {
    NodeFailure::Credentials {
        detail: format!("none within {limit:?} from the provider"),
    }
}
