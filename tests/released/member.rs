//! A client for `change.rs`. `scripts/released.sh` builds it with each version of the library.
//!
//! `member LOCK SECONDS NODES NEXT_NODES` waits that long for the lock, and prints `held` or the
//! error. It holds the lock until its input ends, and fails if it has lost the lock by then. The
//! lists are URLs with commas between them.

use std::error::Error;
use std::io;
use std::time::Duration;

use redlock_quorum::Redlock;

/// Short, because a change takes about twice as long.
const TTL: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let [lock, seconds, nodes, next] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err("arguments: LOCK SECONDS NODES NEXT_NODES".into());
    };
    let mut builder = Redlock::builder()
        .nodes(nodes.split(','))
        .ttl(TTL)
        .max_ttl(TTL)
        .max_wait(Duration::from_secs(seconds.parse()?));
    if !next.is_empty() {
        builder = builder.next_nodes(next.split(','));
    }
    let redlock = builder.connect().await?;
    match redlock.mutex(lock.as_str())?.lock().await {
        Ok(guard) => {
            println!("held");
            io::read_to_string(io::stdin())?;
            if !guard.is_valid() {
                return Err(format!("{lock} was lost").into());
            }
        }
        Err(error) => println!("{error}"),
    }
    redlock.shutdown().await;
    Ok(())
}
