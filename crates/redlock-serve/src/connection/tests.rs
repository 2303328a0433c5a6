use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

/// Otherwise a command that waits for the nodes would block all others on a shared connection.
#[tokio::test]
async fn a_command_waits_only_for_earlier_ones_about_its_lock() {
    let mut running = RunningCommands::default();
    let ran = Arc::<AtomicUsize>::default();
    let (end, ended) = oneshot::channel::<()>();
    let first = async { ended.await.map_or(Reply::Nil, |()| Reply::ok()) };
    running.push(Protocol::Resp2, begun(&["a"], first));
    for (number, names) in [
        (1, &["b", "b"][..]),
        (10, &["b", "a"]),
        (100, &["c"]),
        (1000, &["b"]),
    ] {
        let ran = Arc::clone(&ran);
        let reply = async move {
            ran.fetch_add(number, Ordering::Relaxed);
            Reply::Nil
        };
        running.push(Protocol::Resp2, begun(names, reply));
    }
    assert!(running.replies.next().now_or_never().is_none());
    assert_eq!(ran.load(Ordering::Relaxed), 101);
    end.send(()).unwrap();
    assert_eq!(running.replies.next().await.unwrap(), b"+OK\r\n");
    let rest = running.replies.count().await;
    assert_eq!((rest, ran.load(Ordering::Relaxed)), (4, 1111));
}

fn begun(names: &[&str], reply: impl Future<Output = Reply> + Send + 'static) -> StartedCommand {
    StartedCommand {
        lock_names: names.iter().map(|name| name.as_bytes().to_vec()).collect(),
        reply: reply.boxed(),
    }
}
