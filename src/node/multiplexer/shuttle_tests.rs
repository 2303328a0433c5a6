//! Schedules of callers, of one that is dropped, and of the task that moves the bytes.

use futures::future::FutureExt as _;
use redis::Value;
use shuttle::future;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::tests::{call_of, echo};
use super::*;
use crate::node::commands::command::EncodedCall;
use crate::node::lock_multiplexer::Multiplexer;
use crate::node::lock_multiplexer::tests::wired;
use crate::verification::shuttle_harness::{ALL_WAIT, explore, finds};

/// A multiplexer and its peer.
fn connected() -> (Multiplexer, DuplexStream) {
    let (mux, driver, peer) = wired(Arc::default());
    drop(future::spawn(driver));
    (mux, peer)
}

/// A multiplexer whose peer answers all commands of [`call`].
fn answered() -> Multiplexer {
    let (mux, peer) = connected();
    drop(future::spawn(answer(peer, usize::MAX)));
    mux
}

/// Sends a command to which the peer replies with `number`.
async fn call(mux: Multiplexer, number: u8) -> RedisResult<Value> {
    mux.request(&echo(&number.to_string())).await
}

/// Answers this many commands of [`call`].
async fn answer(mut peer: DuplexStream, commands: usize) {
    let mut command = vec![0; EncodedCall::from(&echo("0")).len()];
    for _ in 0..commands {
        if peer.read_exact(&mut command).await.is_err() {
            return;
        }
        let number = command[command.len() - 3];
        let _ = peer.write_all(&[b':', number, b'\r', b'\n']).await;
    }
}

#[test]
fn each_caller_gets_its_own_reply() {
    explore(|| {
        let mux = answered();
        let [first, dropped] = [1, 2].map(|number| future::spawn(call(mux.clone(), number)));
        dropped.abort();
        assert_eq!(future::block_on(first).unwrap().unwrap(), Value::Int(1));
        if let Ok(reply) = future::block_on(dropped) {
            assert_eq!(reply.unwrap(), Value::Int(2));
        }
        let last = future::block_on(call(mux.clone(), 3));
        assert_eq!(last.unwrap(), Value::Int(3));
        let state = mux.0.state.lock();
        assert!(state.calls.occupied_slots().is_empty(), "a slot is lost");
    });
}

#[test]
fn closing_the_connection_fails_all_unanswered_calls() {
    explore(|| {
        let (mux, peer) = connected();
        let calls = [1, 2].map(|number| future::spawn(call(mux.clone(), number)));
        future::block_on(answer(peer, 1));
        let replies = calls.map(|call| future::block_on(call).unwrap());
        let answered = replies.iter().filter(|reply| reply.is_ok());
        assert!(answered.count() <= 1, "{replies:?}");
    });
}

/// The search can fail: it finds a caller that does not register its waker.
#[test]
fn planted_lost_wakeup_is_detected() {
    finds(ALL_WAIT, || {
        let mux = answered();
        let mut call = mux.enqueue(call_of(EncodedCall::from(&echo("1"))));
        let nobody = Waker::noop();
        let _ = future::block_on(std::future::poll_fn(|_| {
            call.poll_unpin(&mut Context::from_waker(nobody))
        }));
    });
}
