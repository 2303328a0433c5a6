//! A client that uses another Redlock crate. It reads one command per line, in the protocol that
//! `tests/python/client.py` describes.

use std::time::Duration;

use redlock::RedLock;
use rslock::LockManager;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Runtime;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let implementation = arguments.next().expect("an implementation is named");
    let locks = Locks::new(&implementation, arguments.collect());
    let mut held = Vec::new();
    for line in std::io::stdin().lines() {
        let line = line.expect("requests are text");
        let words: Vec<&str> = line.split(' ').collect();
        let asked_at = now();
        match words[..] {
            ["lock", resource, ttl_ms] => {
                let ttl = ttl_ms.parse().expect("the TTL is a number");
                let value = locks.lock(resource, Duration::from_millis(ttl));
                if let Some(value) = value {
                    println!("held {asked_at} {}", now());
                    held = value;
                } else {
                    println!("denied");
                }
            }
            ["unlock", resource] => {
                locks.unlock(resource, &held);
                println!("released {asked_at}");
            }
            _ => panic!("{line:?} is no request"),
        }
    }
}

enum Locks {
    Rslock(LockManager, Runtime),
    Redlock(RedLock),
}

impl Locks {
    fn new(implementation: &str, nodes: Vec<String>) -> Self {
        if implementation == "rslock" {
            let runtime = Runtime::new().expect("a runtime starts");
            return Self::Rslock(LockManager::new(nodes), runtime);
        }
        let mut manager = RedLock::new(nodes);
        // One attempt. The pause after it must not be zero.
        manager.set_retry(1, 1);
        Self::Redlock(manager)
    }

    /// Makes one attempt. Returns the value of the lock, which is 20 random bytes, or `None` when it was denied.
    fn lock(&self, resource: &str, ttl: Duration) -> Option<Vec<u8>> {
        match self {
            Self::Rslock(manager, runtime) => {
                let lock = runtime.block_on(manager.lock(resource, ttl));
                lock.ok().map(|lock| lock.val)
            }
            Self::Redlock(manager) => {
                let lock = manager.lock(resource.as_bytes(), ttl.as_millis() as usize);
                lock.expect("all nodes are up").map(|lock| lock.val)
            }
        }
    }

    fn unlock(&self, resource: &str, value: &[u8]) {
        let resource = resource.as_bytes().to_vec();
        let val = value.to_vec();
        let validity_time = 0;
        match self {
            Self::Rslock(manager, runtime) => {
                let lock_manager = manager.clone();
                runtime.block_on(manager.unlock(&rslock::Lock {
                    resource,
                    val,
                    validity_time,
                    lock_manager,
                }));
            }
            Self::Redlock(lock_manager) => lock_manager.unlock(&redlock::Lock {
                resource,
                val,
                validity_time,
                lock_manager,
            }),
        }
    }
}

/// Nanoseconds of the clock that the tests use, too.
fn now() -> i64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}
