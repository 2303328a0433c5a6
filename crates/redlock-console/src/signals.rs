//! Asynchronous handling of Unix signals.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use nix::sys::signal::{self, SigSet};
use rustix::process::Signal;
use signal_hook::consts::SIGINT;
use signal_hook::flag::register_conditional_default;
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{self, SignalKind};
use tokio::task::yield_now;

use crate::failure::Failure;

/// Signals with which a terminal, a shell or a service manager ends a program.
pub const ENDING: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

/// The signals that `redlock run` forwards to its command: those that a user may send to a program
/// for any purpose. `docker stop` sends WINCH to some images, such as Apache's, and other container
/// managers send PWR.
pub const ALL: &[Signal] = &[
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::TERM,
    Signal::WINCH,
    #[cfg(target_os = "linux")]
    Signal::POWER,
];

/// Whether the subcommand has installed its own signal handlers.
static HAS_OWN_HANDLERS: AtomicBool = AtomicBool::new(false);

/// A stream of the signals received since [`listen`](Signals::listen). These signals have handlers,
/// so their default action does not end the process.
#[derive(Debug)]
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Installs handlers for the `wanted` signals.
    ///
    /// Signals that were ignored at startup (`nohup`, or `&` in a script) stay ignored.
    ///
    /// Signals that were blocked at startup are unblocked. They are blocked only because we
    /// inherited the signal mask of a thread in the parent process. If they stayed blocked, they
    /// would never reach the command that we run.
    pub fn listen(wanted: &[Signal]) -> Result<Self, Failure> {
        HAS_OWN_HANDLERS.store(true, Ordering::Relaxed);
        Self::install_handlers(wanted)
    }

    fn install_handlers(wanted: &[Signal]) -> Result<Self, Failure> {
        unblock(wanted);
        let ignored = ignored_signals();
        let heard = wanted
            .iter()
            .filter(|signal| ignored & signal_mask_bit(**signal) == 0);
        let listen = |signal: &Signal| {
            Ok((
                *signal,
                unix::signal(SignalKind::from_raw(signal.as_raw()))?,
            ))
        };
        heard
            .map(listen)
            .collect::<Result<_, _>>()
            .map(Self)
            .map_err(Failure::refused("listen for signals"))
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|cx| {
            let arrived = self
                .0
                .iter_mut()
                .find_map(|(signal, stream)| stream.poll_recv(cx).is_ready().then_some(*signal));
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Returns the signals that this process has received, and that [`next`](Self::next) has not
    /// returned. Cancel safe.
    pub async fn take_arrived(&mut self) -> Vec<Signal> {
        // The runtime learns of a signal only when it polls for IO.
        yield_now().await;
        poll_fn(|cx| {
            let streams = self.0.iter_mut();
            let arrived = streams
                .filter_map(|(signal, stream)| stream.poll_recv(cx).is_ready().then_some(*signal));
            Poll::Ready(arrived.collect())
        })
        .await
    }

    /// Waits for the next signal whose default action terminates a process. Cancel safe.
    pub async fn next_ending(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            // Skip SIGWINCH, which ends no process: it only reports a resized terminal window.
            if signal != Signal::WINCH {
                return signal;
            }
        }
    }
}

/// Awaits `work`. At Ctrl-C, drops it, so that it can restore the terminal, and then lets the signal
/// end the process. After an exit with code 130 instead, a shell would continue its script.
pub async fn drop_at_interrupt<T>(work: impl Future<Output = T>) -> Result<T, Failure> {
    // No default action ends PID 1, whose work is dropped at a signal anyway.
    if std::process::id() == 1 || ignored_signals() & signal_mask_bit(Signal::INT) != 0 {
        return Ok(work.await);
    }
    // A handler cannot be removed, so it has to act like the default once the work is over.
    let is_over = Arc::new(AtomicBool::new(false));
    register_conditional_default(SIGINT, Arc::clone(&is_over))
        .map_err(Failure::refused("listen for signals"))?;
    let mut signals = Signals::install_handlers(&[Signal::INT])?;
    tokio::select! {
        biased;
        _ = signals.next() => {
            emulate_default_handler(SIGINT).map_err(Failure::refused("raise SIGINT"))?;
            pending().await
        }
        output = work => {
            is_over.store(true, Ordering::SeqCst);
            Ok(output)
        }
    }
}

/// Lets terminating signals end this process when it is PID 1 of a container. The kernel does not
/// apply a signal's default action to PID 1, so the process needs a handler.
///
/// Resolves when such a signal arrives. Never resolves if this process is not PID 1, or if the
/// subcommand has its own handlers. Cancel safe.
pub(crate) async fn pid1_termination_signal() -> Result<Signal, Failure> {
    if std::process::id() != 1 {
        return pending().await;
    }
    let mut signals = Signals::install_handlers(&ENDING)?;
    loop {
        let signal = signals.next().await;
        if !HAS_OWN_HANDLERS.load(Ordering::Relaxed) {
            return Ok(signal);
        }
    }
}

/// Unblocks the signals for the calling thread. One thread is enough, because a signal to the
/// process is delivered to any thread that does not block it.
pub fn unblock(signals: &[Signal]) {
    let known = signals
        .iter()
        .filter_map(|signal| signal::Signal::try_from(signal.as_raw()).ok());
    // Cannot fail for a valid set of signals.
    let _ = known.collect::<SigSet>().thread_unblock();
}

fn signal_mask_bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

/// Returns the mask of the currently ignored signals, from `/proc/self/status`. Outside Linux, no
/// signal counts as ignored.
fn ignored_signals() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    parse_ignored_mask(&status)
}

fn parse_ignored_mask(status: &str) -> u64 {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_status_file() {
        let ignored = parse_ignored_mask(
            "Name:\tredlock\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n",
        );
        assert_eq!(ignored & signal_mask_bit(Signal::HUP), 1);
        assert_eq!(ignored & signal_mask_bit(Signal::INT), 0);
        assert_eq!(parse_ignored_mask("anything else"), 0);
    }
}
