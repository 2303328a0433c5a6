//! A service that `redlock chaos` tests, with eleven mistakes that it finds.
//!
//! `make shop` runs three containers of it under faults; `make shop MISTAKE=ignores-token` plants a
//! mistake. `compose.yaml` and `ci.yaml` in this directory are meant to be copied.
//!
//! The shop has two invariants, which `shop check` verifies:
//!
//! - No item is sold twice. Each product has a lock, and the database checks fencing tokens, so this
//!   holds whatever happens to a holder.
//! - The leader stops sending mail when it has lost its lock. A mail server checks no token, so
//!   the one mail that is under way may be late, but no further one.

mod books;
mod mistake;

use std::env;
use std::future::pending;
use std::hash::{BuildHasher as _, RandomState};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use redlock_quorum::{Guard, LockError, Redlock};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use books::{Books, Item};
use mistake::Mistake;

const USAGE: &str = "usage: shop serve DATABASE [MISTAKE]
       shop check DATABASE";

/// The longest time that the payment provider takes, unless `SHOP_PAYMENT_MS` sets another.
const PAYMENT_MS: u64 = 10;
/// The longest pause between two orders of a worker.
const IDLE_MS: u64 = 500;
/// One in this many orders is for both products.
const BUNDLE_ONE_IN: u64 = 2;
/// One in this many orders takes the rare path that leaks its guards.
const LEAK_ONE_IN: u64 = 30;
const MAIL_INTERVAL: Duration = Duration::from_millis(200);

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (database, mistake) = match arguments[..] {
        ["check", database] => return Books::open(database)?.check(),
        ["serve", database] => (database, Mistake::None),
        ["serve", database, mistake] => (database, Mistake::parse(mistake)?),
        _ => bail!(USAGE),
    };
    let shop = Shop {
        // `redlock chaos` passes the nodes and the settings as `REDLOCK_*` variables.
        redlock: Redlock::builder().environment().connect().await?,
        books: Books::open(database)?,
        payment_ms: env::var("SHOP_PAYMENT_MS").map_or(Ok(PAYMENT_MS), |text| text.parse())?,
        mistake,
    };
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        // Two workers stand in for the requests of customers.
        failed = shop.serve_orders() => failed?,
        failed = shop.serve_orders() => failed?,
        failed = shop.send_mail_as_leader() => failed?,
        _ = terminate.recv() => {}
    }
    shop.redlock.shutdown().await;
    Ok(ExitCode::SUCCESS)
}

struct Shop {
    redlock: Redlock,
    books: Books,
    payment_ms: u64,
    mistake: Mistake,
}

impl Shop {
    async fn serve_orders(&self) -> Result<()> {
        loop {
            sleep(Duration::from_millis(random_below(IDLE_MS))).await;
            let Err(error) = self.sell(random_order()).await else {
                continue;
            };
            // A lock error is normal while nodes are down, so only this order fails.
            let error = LockError::find(error.as_ref()).ok_or(error)?;
            println!("{error}");
            let is_outage = matches!(error.reason(), LockError::NoQuorum { .. });
            if self.mistake == Mistake::EndsOnError
                || self.mistake == Mistake::EndsOnOutage && is_outage
            {
                // The process lives on, as it does when a spawned task returns an error.
                return pending().await;
            }
        }
    }

    /// Sells one item of each product.
    async fn sell(&self, mut products: Vec<i64>) -> Result<()> {
        // Locks that are always acquired in the same order cannot deadlock.
        if self.mistake != Mistake::OppositeOrder {
            products.sort_unstable();
        }
        let mut guards = Vec::new();
        let mut items = Vec::new();
        for product in products {
            let seen_early = self.books.next_item(product)?;
            let guard = self.lock(product).await?;
            let mut item = self.read(product, guard.as_ref())?;
            if self.mistake == Mistake::ReadsBeforeLock {
                item.number = seen_early.number;
            }
            guards.extend(guard);
            items.push(item);
        }
        // A lock can be lost during the payment, and only the token lets the database notice that.
        sleep(Duration::from_millis(1 + random_below(self.payment_ms))).await;
        let outcome = if self.books.sell(&items)? {
            "sold"
        } else {
            "the database refused to sell"
        };
        for item in items {
            println!("{outcome} item {} of product {}", item.number, item.product);
        }
        if self.mistake == Mistake::LeaksGuard && random_below(LEAK_ONE_IN) == 0 {
            std::mem::forget(guards);
            return Ok(());
        }
        for guard in guards {
            guard.finish().await?;
        }
        Ok(())
    }

    /// Acquires the lock of a product. Only a mistake leads to `None`.
    async fn lock(&self, product: i64) -> Result<Option<Guard>, LockError> {
        if self.mistake == Mistake::NoLock {
            return Ok(None);
        }
        let result = self.redlock.lock(format!("lock:product:{product}")).await;
        if self.mistake == Mistake::ProceedsOnError {
            return Ok(result.ok());
        }
        result.map(Some)
    }

    /// Reads the next item of a product, with the fencing token for its sale.
    fn read(&self, product: i64, guard: Option<&Guard>) -> Result<Item> {
        let token = guard
            .map(Guard::fence)
            .filter(|_| self.mistake != Mistake::IgnoresToken);
        // The token is stamped before the read. From here on, the database refuses earlier holders.
        if let Some(token) = token
            && self.mistake != Mistake::FencesOnlyWrite
        {
            self.books.stamp(product, token)?;
        }
        let item = self.books.next_item(product)?;
        Ok(Item { token, ..item })
    }

    async fn send_mail_as_leader(&self) -> Result<()> {
        let election = self.redlock.election("lock:leader")?;
        loop {
            let leadership = election.campaign().await?;
            // A mail cannot be fenced, so the lock is checked before each one.
            while leadership.is_valid() || self.mistake == Mistake::IgnoresLoss {
                self.books.record_mail(leadership.fence())?;
                sleep(MAIL_INTERVAL).await;
            }
            assert!(self.mistake != Mistake::PanicsOnLoss, "the lock is lost");
            println!("lost the leadership, and stopped sending mail");
        }
    }
}

/// Returns one of the two products, or both in any order.
fn random_order() -> Vec<i64> {
    let mut products = vec![1, 2];
    if random_below(2) == 0 {
        products.reverse();
    }
    if random_below(BUNDLE_ONE_IN) != 0 {
        products.pop();
    }
    products
}

fn random_below(limit: u64) -> u64 {
    RandomState::new().hash_one(()) % limit.max(1)
}
