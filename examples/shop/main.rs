//! A service that `redlock chaos` tests, with four mistakes that it finds.
//!
//! `make shop` runs three containers of it under faults; `make shop MISTAKE=ignores-token` plants a
//! mistake. `compose.yaml` and `ci.yaml` in this directory are meant to be copied.
//!
//! The shop has two invariants, which `shop check` verifies:
//!
//! - No item of the stock is sold twice. The database checks fencing tokens, so this holds whatever
//!   happens to a holder.
//! - An instance stops sending mail when it has lost its lock. A mail server checks no token, so
//!   the one mail that is under way may be late, but no further one.

mod books;

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use redlock_quorum::{Guard, Redlock};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use books::Books;

const USAGE: &str =
    "usage: shop serve DATABASE [no-lock|reads-before-lock|ignores-token|ignores-loss]
       shop check DATABASE";

/// How long the payment provider takes for an order.
const PAYMENT_TIME: Duration = Duration::from_millis(80);
/// How long the mail server takes for a mail.
const MAIL_TIME: Duration = Duration::from_millis(15);
const SUBSCRIBERS: usize = 10;
/// The pause between two orders, and between two newsletters.
const IDLE_TIME: Duration = Duration::from_millis(300);

/// A mistake to plant. The correct shop takes none of the branches that name one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mistake {
    None,
    NoLock,
    ReadsBeforeLock,
    IgnoresToken,
    IgnoresLoss,
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (database, mistake) = match arguments[..] {
        ["check", database] => return Books::open(database)?.check(),
        ["serve", database] => (database, Mistake::None),
        ["serve", database, "no-lock"] => (database, Mistake::NoLock),
        ["serve", database, "reads-before-lock"] => (database, Mistake::ReadsBeforeLock),
        ["serve", database, "ignores-token"] => (database, Mistake::IgnoresToken),
        ["serve", database, "ignores-loss"] => (database, Mistake::IgnoresLoss),
        _ => bail!(USAGE),
    };
    let shop = Shop {
        // `redlock chaos` passes the nodes and the settings as `REDLOCK_*` variables.
        redlock: Redlock::builder().environment().connect().await?,
        books: Books::open(database)?,
        mistake,
    };
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        failed = repeat(|| shop.sell_item()) => failed?,
        failed = repeat(|| shop.send_newsletter()) => failed?,
        _ = terminate.recv() => {}
    }
    shop.redlock.shutdown().await;
    Ok(ExitCode::SUCCESS)
}

/// Runs a job again and again, in place of the requests of customers.
async fn repeat<F: Future<Output = Result<()>>>(job: impl Fn() -> F) -> Result<()> {
    loop {
        job().await?;
        sleep(IDLE_TIME).await;
    }
}

struct Shop {
    redlock: Redlock,
    books: Books,
    mistake: Mistake,
}

impl Shop {
    async fn sell_item(&self) -> Result<()> {
        let seen_early = self.books.stock()?;
        if self.mistake == Mistake::NoLock {
            return self.charge_and_book(seen_early, None).await;
        }
        let Some(guard) = self.lock("lock:stock").await else {
            return Ok(());
        };
        let token = guard.fence();
        // The token is stamped with the read. From here on, the database refuses earlier holders.
        let Some(stock) = self.books.stamp_and_read_stock(token)? else {
            return Ok(());
        };
        match self.mistake {
            Mistake::ReadsBeforeLock => self.charge_and_book(seen_early, Some(token)).await,
            Mistake::IgnoresToken => self.charge_and_book(stock, None).await,
            Mistake::None | Mistake::NoLock | Mistake::IgnoresLoss => {
                self.charge_and_book(stock, Some(token)).await
            }
        }
    }

    /// Sells the last item of `stock` items. The lock can be lost during the payment, and only the
    /// token lets the database notice that.
    async fn charge_and_book(&self, stock: i64, token: Option<i64>) -> Result<()> {
        sleep(PAYMENT_TIME).await;
        if self.books.sell(stock, token)? {
            println!("sold item {stock}");
        } else {
            println!("the database refused to sell item {stock}: another instance has the lock");
        }
        Ok(())
    }

    async fn send_newsletter(&self) -> Result<()> {
        let Some(guard) = self.lock("lock:newsletter").await else {
            return Ok(());
        };
        let edition = guard.fence();
        for sent in 0..SUBSCRIBERS {
            // A mail cannot be fenced, so the lock is checked before each one.
            if !guard.is_valid() && self.mistake != Mistake::IgnoresLoss {
                println!("lost the lock, and stopped newsletter {edition} after {sent} mails");
                return Ok(());
            }
            self.books.record_mail(edition)?;
            sleep(MAIL_TIME).await;
        }
        println!("sent newsletter {edition}");
        Ok(())
    }

    /// Acquires a lock. A failure is normal while nodes are down, so the job is only skipped.
    async fn lock(&self, name: &str) -> Option<Guard> {
        let result = self.redlock.lock(name).await;
        result.inspect_err(|error| println!("{error}")).ok()
    }
}
