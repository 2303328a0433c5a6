//! The timeout for calls of a node's credentials provider.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::NodeContext;
use crate::error::NodeFailure;

/// The time that a slow provider gets, as a multiple of the connect timeout. A cloud SDK may try
/// several sources, each with a timeout of some seconds, before it has its first token.
const SLOW_PROVIDER_FACTOR: u32 = 30;

/// The timeout for a provider. It is generous, unless the previous call took less than the connect
/// timeout. A late call of a fast provider has probably hung, and must be retried before held locks
/// expire. Each timeout doubles the limit, in case the provider has become slow.
pub(super) struct ProviderTimeout {
    /// The limit of the next call, as a multiple of the connect timeout.
    factor: AtomicU32,
}

impl Default for ProviderTimeout {
    fn default() -> Self {
        Self {
            factor: AtomicU32::new(SLOW_PROVIDER_FACTOR),
        }
    }
}

impl ProviderTimeout {
    /// Awaits `call` until the timeout.
    pub(super) async fn run<T>(
        &self,
        context: &NodeContext,
        call: impl Future<Output = Result<T, NodeFailure>>,
    ) -> Result<T, NodeFailure> {
        let factor = self.factor.load(Ordering::Relaxed);
        let limit = context.connect_timeout.saturating_mul(factor);
        let began = context.env.now();
        let result = tokio::time::timeout(limit, call).await;
        let is_fast = began.until(context.env.now()) < context.connect_timeout;
        let next = if result.is_ok() && is_fast {
            1
        } else {
            (factor * 2).min(SLOW_PROVIDER_FACTOR)
        };
        self.factor.store(next, Ordering::Relaxed);
        result.map_err(|_| no_credentials_within(limit))?
    }
}

/// The failure of a provider that has not answered within `limit`.
pub(super) fn no_credentials_within(limit: Duration) -> NodeFailure {
    NodeFailure::Credentials {
        detail: format!("none within {limit:?} from the provider"),
    }
}
