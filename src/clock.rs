//! The system's clocks, randomness and timers. No other part of the library reads time or
//! randomness directly.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rand::TryRng as _;
use rand::rngs::SysRng;
use tokio::runtime::{self, Handle};
use tokio::time::Sleep;

use crate::types::{Env, Moment, Timer, saturating_micros};

/// The offset that is added to the system's monotonic clock: a hundred years, in nanoseconds.
/// Events in a node's record may be much older than this machine's last boot, and must still be
/// representable as a [`Moment`].
pub(crate) const MONOTONIC_OFFSET_NANOS: u64 = 100 * 365 * 24 * 60 * 60 * 1_000_000_000;

/// The lease clock on Unix. Linux counts suspend only in `CLOCK_BOOTTIME`. macOS has no such clock,
/// and counts sleep in `CLOCK_MONOTONIC` (its `clock_gettime(3)`). `Instant` counts it on neither.
#[cfg(unix)]
const LEASE_CLOCK: rustix::time::ClockId = cfg_select! {
    any(target_os = "linux", target_os = "android") => rustix::time::ClockId::Boottime,
    _ => rustix::time::ClockId::Monotonic,
};

/// The environment of a real process: the system's clocks, randomness and timers.
#[derive(Clone, Copy)]
pub(crate) struct SystemEnv;

impl Env for SystemEnv {
    #[cfg(unix)]
    fn now(&self) -> Moment {
        let time = rustix::time::clock_gettime(LEASE_CLOCK);
        // Seconds and nanoseconds are not negative, because they count from boot.
        Moment::from_nanos(
            MONOTONIC_OFFSET_NANOS + time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64,
        )
    }

    /// Reads `Instant`. On Windows that is `QueryPerformanceCounter`, which counts standby and
    /// hibernation (Microsoft, "Acquiring high-resolution time stamps").
    #[cfg(not(unix))]
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that reads the clock"
    )]
    fn now(&self) -> Moment {
        static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
        let origin = ORIGIN.get_or_init(std::time::Instant::now);
        Moment::from_nanos(MONOTONIC_OFFSET_NANOS) + origin.elapsed()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that reads the clock"
    )]
    fn wall_micros(&self) -> u64 {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // A time before 1970 means that the clock was never set. Return 0, which fails the check of
        // our clock against the nodes' clocks.
        since.map_or(0, saturating_micros)
    }

    /// # Panics
    ///
    /// If the operating system provides no random bytes. Without them tokens are not unique, and no
    /// lock is safe.
    fn random(&self) -> u128 {
        let mut bytes = [0; 16];
        SysRng
            .try_fill_bytes(&mut bytes)
            .expect("the operating system gives random bytes");
        u128::from_ne_bytes(bytes)
    }

    fn timer(&self) -> Box<dyn Timer> {
        #[cfg(any(target_os = "linux", target_os = "android"))]
        match boottime::BootTimer::new() {
            Ok(timer) => return Box::new(timer),
            Err(error) => {
                tracing::warn!(%error, "no timer that counts suspend; tokio's is used instead");
            }
        }
        Box::new(TokioTimer::new(Arc::new(*self)))
    }
}

/// A [`Timer`] based on tokio's timer, which stops while the machine is suspended and rounds up to
/// whole milliseconds.
///
/// Tasks that wait for the end of a lease use this timer instead of a timerfd, because there may be
/// more such tasks than file descriptors. On Linux they still wake promptly after a suspend,
/// because the renewer then ends the expired lease.
///
/// The timer runs on the runtime that polls it, because the client's runtime may be blocked or have
/// ended. Outside a runtime it never fires.
pub(crate) struct TokioTimer {
    env: Arc<dyn Env>,
    /// The current sleep, with its deadline and its runtime. The runtime is stored so that the
    /// sleep can be replaced when another runtime polls it: polling the sleep of a runtime that has
    /// ended would panic.
    armed: Option<(Moment, runtime::Id, Pin<Box<Sleep>>)>,
}

impl TokioTimer {
    pub(crate) fn new(env: Arc<dyn Env>) -> Self {
        Self { env, armed: None }
    }
}

impl Timer for TokioTimer {
    fn poll_reached(&mut self, at: Moment, cx: &mut Context<'_>) -> Poll<()> {
        let Ok(runtime) = Handle::try_current() else {
            return Poll::Pending;
        };
        self.armed
            .take_if(|(armed, id, _)| *armed != at || *id != runtime.id());
        loop {
            let left = self.env.now().until(at);
            if left.is_zero() {
                return Poll::Ready(());
            }
            let (.., sleep) = self
                .armed
                .get_or_insert_with(|| (at, runtime.id(), Box::pin(tokio::time::sleep(left))));
            ready!(sleep.as_mut().poll(cx));
            self.armed = None;
        }
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
mod boottime {
    use std::io;
    use std::os::fd::OwnedFd;
    use std::task::{Context, Poll, ready};

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    use super::{MONOTONIC_OFFSET_NANOS, SystemEnv};
    use crate::types::{Env as _, Moment, Timer};

    const NANOS_PER_SECOND: u64 = 1_000_000_000;

    /// A timer based on a timerfd with `CLOCK_BOOTTIME`. If its deadline passes during a suspend,
    /// it fires right after the resume.
    pub(super) struct BootTimer {
        fd: AsyncFd<OwnedFd>,
        armed: Option<Moment>,
    }

    impl BootTimer {
        /// # Errors
        ///
        /// When the process has no file descriptor left.
        pub(super) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let fd = timerfd_create(TimerfdClockId::Boottime, flags)?;
            // Newer versions of tokio deprecate this constructor in favor of an `unsafe` one,
            // because some types can change their file descriptor. An `OwnedFd` cannot, so this is
            // sound.
            #[allow(
                deprecated,
                reason = "the replacement is unsafe, and not in the oldest tokio that will do"
            )]
            let fd = AsyncFd::with_interest(fd, Interest::READABLE)?;
            Ok(Self { fd, armed: None })
        }

        fn arm(&mut self, at: Moment) -> io::Result<()> {
            // The casts are lossless, because the seconds in a `u64` of nanoseconds fit into an
            // `i64`. A value of zero would disarm the timer, but cannot occur: `at` is in the
            // future.
            let nanos = at.as_nanos().saturating_sub(MONOTONIC_OFFSET_NANOS);
            let it_value = Timespec {
                tv_sec: (nanos / NANOS_PER_SECOND) as i64,
                tv_nsec: (nanos % NANOS_PER_SECOND) as _,
            };
            let it_interval = Timespec {
                tv_sec: 0,
                tv_nsec: 0,
            };
            let spec = Itimerspec {
                it_interval,
                it_value,
            };
            timerfd_settime(self.fd.get_ref(), TimerfdTimerFlags::ABSTIME, &spec)?;
            self.armed = Some(at);
            Ok(())
        }
    }

    impl Timer for BootTimer {
        fn poll_reached(&mut self, at: Moment, cx: &mut Context<'_>) -> Poll<()> {
            loop {
                if SystemEnv.now() >= at {
                    return Poll::Ready(());
                }
                if self.armed != Some(at) {
                    // Cannot fail: the descriptor and the time are valid.
                    let _ = self.arm(at);
                }
                let Ok(mut ready) = ready!(self.fd.poll_read_ready(cx)) else {
                    // The runtime is shutting down, and this task ends with it.
                    return Poll::Pending;
                };
                // The read clears the readiness; the number of expirations does not matter. The
                // loop checks the clock again, because the timer may have been armed for another
                // moment.
                let _ = ready.try_io(|fd| Ok(rustix::io::read(fd.get_ref(), &mut [0; 8])?));
                self.armed = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    /// Arms `timer` for a later and an earlier moment first: only the moment asked for last counts. A
    /// past moment is reached at once.
    async fn goes_off_at_the_moment_asked_for_last(timer: &mut dyn Timer) {
        let soon = SystemEnv.now() + Duration::from_millis(30);
        for other in [
            soon + Duration::from_secs(60),
            SystemEnv.now() + Duration::from_millis(5),
        ] {
            let polled = poll_fn(|cx| Poll::Ready(timer.poll_reached(other, cx))).await;
            assert!(polled.is_pending() || SystemEnv.now() >= other);
        }
        poll_fn(|cx| timer.poll_reached(soon, cx)).await;
        assert!(SystemEnv.now() >= soon, "never early");
        poll_fn(|cx| timer.poll_reached(Moment::from_nanos(0), cx)).await;
    }

    #[tokio::test]
    async fn the_system_timer_fires_at_its_most_recently_set_deadline() {
        goes_off_at_the_moment_asked_for_last(&mut *SystemEnv.timer()).await;
    }

    #[tokio::test]
    async fn the_tokio_timer_fires_at_its_most_recently_set_deadline() {
        goes_off_at_the_moment_asked_for_last(&mut TokioTimer::new(Arc::new(SystemEnv))).await;
    }

    /// The bug: a client on a freshly booted machine limited the nodes' age to its own uptime, and got
    /// no lock for 22 s.
    #[test]
    fn times_before_boot_are_representable() {
        let year = Duration::from_hours(365 * 24);
        let now = SystemEnv.now();
        assert!(now.saturating_sub(year * 60) < now.saturating_sub(year * 59));
    }

    #[test]
    fn time_advances_and_random_values_differ() {
        let first = SystemEnv.now();
        std::thread::sleep(std::time::Duration::from_millis(50));
        assert!(first < SystemEnv.now());
        assert_ne!(SystemEnv.random(), SystemEnv.random());
    }
}
