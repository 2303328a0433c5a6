//! Simulated time: the true time, and the client and node clocks that deviate from it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use crate::clock::{CLOCK_OFFSET_NANOS, TokioTimer};
use crate::types::{Env, Moment, Timer};

/// The wall-clock time at which a run starts. The value is arbitrary.
const EPOCH_MICROS: u64 = 1_800_000_000_000_000;

/// The reference clock of a run: the time since its start, by tokio's paused clock.
#[derive(Clone, Copy)]
pub(super) struct TrueTime(Instant);

impl TrueTime {
    #[expect(
        clippy::disallowed_methods,
        reason = "tokio's time is paused: this is the simulation's own clock"
    )]
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn now(self) -> Duration {
        self.0.elapsed()
    }

    pub(super) fn at(self, time: Duration) -> Instant {
        self.0 + time
    }
}

/// The clock of a machine: its rate relative to true time, and the offset of its wall clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct MachineClock {
    pub(super) rate: f64,
    pub(super) wall_offset_micros: i64,
}

impl MachineClock {
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "minutes in nanoseconds"
    )]
    pub(super) fn nanos(self, time: Duration) -> u64 {
        (time.as_nanos() as f64 * self.rate) as u64
    }

    pub(super) fn wall_micros(self, time: Duration) -> u64 {
        (EPOCH_MICROS + self.nanos(time) / 1000).saturating_add_signed(self.wall_offset_micros)
    }
}

/// The clock and the random numbers of one client. Faults use it to pause the client's process or
/// to block its runtime.
pub(super) struct ClientEnv(Arc<Shared>);

struct Shared {
    time: TrueTime,
    rate: MachineClock,
    stands: Mutex<PauseState>,
    /// The wakers of the timers and tasks that were polled while the process was paused or the
    /// runtime was blocked.
    overslept: Mutex<Vec<Waker>>,
    random: Mutex<StdRng>,
}

/// Whether and how a client is paused.
#[derive(Clone, Copy, Default)]
struct PauseState {
    /// The true time at which the current pause began. During the pause, the client's clock keeps
    /// returning the value that it had then.
    since: Option<Duration>,
    /// The total time that the clock has lost in freezes of the whole machine.
    lost: Duration,
    last: Option<MachineFreeze>,
    /// Whether synchronous work blocks the client's runtime. The clock and the watchdog keep
    /// running.
    is_blocked: bool,
}

/// A period in which a whole machine was frozen, including its clock.
#[derive(Clone, Copy)]
pub(super) struct MachineFreeze {
    /// When the freeze began, by the machine's own clock.
    pub(super) at: Moment,
    pub(super) lasted: Duration,
}

impl ClientEnv {
    pub(super) fn new(time: TrueTime, rate: MachineClock, seed: u64) -> Arc<Self> {
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        Arc::new(Self(Arc::new(Shared {
            time,
            rate,
            stands: Mutex::default(),
            overslept: Mutex::default(),
            random,
        })))
    }

    /// Pauses the process and stops its clock. Has no effect if the process is already paused.
    pub(super) fn freeze(&self) {
        self.0
            .stands
            .lock()
            .unwrap()
            .since
            .get_or_insert(self.0.time.now());
    }

    /// Ends the pause as a process pause: the clock jumps ahead by the length of the pause.
    pub(super) fn thaw(&self) {
        self.0.stands.lock().unwrap().since = None;
    }

    /// Ends the pause as a freeze of the whole machine: the clock continues from where it stopped.
    pub(super) fn thaw_machine(&self) {
        let mut stands = self.0.stands.lock().unwrap();
        let Some(since) = stands.since.take() else {
            return;
        };
        let at = self.0.moment(since - stands.lost);
        let lasted = self.0.time.now() - since;
        stands.last = Some(MachineFreeze { at, lasted });
        stands.lost += lasted;
    }

    /// Suspends the workload and all tasks on the client's runtime.
    pub(super) fn block(&self) {
        self.0.stands.lock().unwrap().is_blocked = true;
    }

    pub(super) fn unblock(&self) {
        self.0.stands.lock().unwrap().is_blocked = false;
        // If the process is also paused, the workload suspends itself again.
        self.wake();
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.0.stands.lock().unwrap().is_blocked
    }

    pub(super) fn last_standstill(&self) -> Option<MachineFreeze> {
        self.0.stands.lock().unwrap().last
    }

    /// Runs `work`, but does not poll it while the process is paused or its runtime is blocked.
    pub(super) async fn work<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| {
            if self.0.stands_still(cx) || self.0.is_blocked(cx) {
                Poll::Pending
            } else {
                work.as_mut().poll(cx)
            }
        })
        .await
    }

    /// Wakes the suspended tasks, and fires the timers that became due during the pause.
    pub(super) fn wake(&self) {
        std::mem::take(&mut *self.0.overslept.lock().unwrap())
            .into_iter()
            .for_each(Waker::wake);
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.0.stands.lock().unwrap().since.is_some()
    }

    /// The time on the client's clock, as if the current pause had not stopped the clock.
    pub(super) fn truly_now(&self) -> Moment {
        self.0
            .moment(self.0.time.now() - self.0.stands.lock().unwrap().lost)
    }
}

impl Shared {
    fn moment(&self, time: Duration) -> Moment {
        Moment::from_nanos(CLOCK_OFFSET_NANOS + self.rate.nanos(time))
    }

    /// Returns whether the process is paused. If so, registers the task to be woken on resume.
    fn stands_still(&self, cx: &Context<'_>) -> bool {
        let stands_still = self.stands.lock().unwrap().since.is_some();
        if stands_still {
            self.overslept.lock().unwrap().push(cx.waker().clone());
        }
        stands_still
    }

    /// Returns whether the runtime is blocked. If so, registers the task to be woken on unblock.
    fn is_blocked(&self, cx: &Context<'_>) -> bool {
        let is_blocked = self.stands.lock().unwrap().is_blocked;
        if is_blocked {
            self.overslept.lock().unwrap().push(cx.waker().clone());
        }
        is_blocked
    }

    /// The elapsed true time that the client can see. It does not advance during a pause, and
    /// excludes past freezes of the machine.
    fn read(&self) -> Duration {
        let PauseState { since, lost, .. } = *self.stands.lock().unwrap();
        since.unwrap_or_else(|| self.time.now()) - lost
    }
}

impl Env for ClientEnv {
    fn now(&self) -> Moment {
        self.0.moment(self.0.read())
    }

    fn wall_micros(&self) -> u64 {
        self.0.rate.wall_micros(self.0.read())
    }

    fn random(&self) -> u128 {
        self.0.random.lock().unwrap().random()
    }

    fn task(&self, mut task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.0);
        let unless_blocked = poll_fn(move |cx| {
            if shared.is_blocked(cx) {
                Poll::Pending
            } else {
                task.poll_unpin(cx)
            }
        });
        unless_blocked.boxed()
    }

    fn timer(&self) -> Box<dyn Timer> {
        let inner = TokioTimer::new(Arc::new(Self(Arc::clone(&self.0))));
        Box::new(SimTimer {
            inner,
            shared: Arc::clone(&self.0),
        })
    }
}

/// A timer that fires immediately on resume if it became due while the process was paused, as a
/// timerfd does.
struct SimTimer {
    inner: TokioTimer,
    shared: Arc<Shared>,
}

impl Timer for SimTimer {
    fn poll_reached(&mut self, at: Moment, cx: &mut Context<'_>) -> Poll<()> {
        self.shared.stands_still(cx);
        self.inner.poll_reached(at, cx)
    }
}
