use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use redlock_quorum::{FencingToken, Redlock};
use tokio::task::JoinHandle;

const MINUTE: Duration = Duration::from_secs(60);

/// Your database, which keeps the progress.
pub trait Invoices: Send + Sync + 'static {
    /// Returns an invoice that is due at `time`, and is not marked as done.
    fn next_due(&self, time: SystemTime) -> impl Future<Output = Result<Option<u64>>> + Send;
    /// Writes the invoice and marks it as done, in one fenced transaction.
    fn write(&self, invoice: u64, fence: FencingToken) -> impl Future<Output = Result<()>> + Send;
}

pub fn schedule_invoices(redlock: &Redlock, database: impl Invoices) -> Result<JoinHandle<()>> {
    let invoices = redlock
        .periodic_job("lock:invoices")?
        .max_wait(Duration::ZERO) // skips the ticks during a run
        .max_hold(60 * MINUTE)
        .run_every(MINUTE, async move |tick, guard| {
            while let Some(invoice) = database.next_due(tick).await? {
                ensure!(!guard.is_draining(), "stopped for a shutdown");
                database.write(invoice, guard.fencing_token()).await?;
            }
            Ok(())
        })?;
    Ok(tokio::spawn(invoices))
}
