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

use crate::clock::{MONOTONIC_OFFSET_NANOS, TokioTimer};
use crate::types::{Env, Moment, Timer};

/// The wall-clock time at which a run starts. The value is arbitrary.
const EPOCH_MICROS: u64 = 1_800_000_000_000_000;

/// The reference clock of a run: the time since its start, by tokio's paused clock.
#[derive(Clone, Copy)]
pub(crate) struct TrueTime(Instant);

impl TrueTime {
    #[expect(
        clippy::disallowed_methods,
        reason = "tokio's time is paused: this is the simulation's own clock"
    )]
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn now(self) -> Duration {
        self.0.elapsed()
    }

    pub(crate) fn to_instant(self, time: Duration) -> Instant {
        self.0 + time
    }
}

/// The clock of a machine: its rate relative to true time, and the offset of its wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineClock {
    pub(crate) rate: f64,
    pub(crate) wall_offset_micros: i64,
}

impl MachineClock {
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "minutes in nanoseconds"
    )]
    pub(crate) fn monotonic_nanos(self, time: Duration) -> u64 {
        (time.as_nanos() as f64 * self.rate) as u64
    }

    pub(crate) fn wall_micros(self, time: Duration) -> u64 {
        (EPOCH_MICROS + self.monotonic_nanos(time) / 1000)
            .saturating_add_signed(self.wall_offset_micros)
    }
}

/// The clock and the random numbers of one client. Faults use it to pause the client's process or
/// to block its runtime.
pub(crate) struct ClientEnv(Arc<ClientEnvState>);

struct ClientEnvState {
    time: TrueTime,
    clock: MachineClock,
    pause_state: Mutex<PauseState>,
    /// The wakers of the timers and tasks that were polled while the process was paused or the
    /// runtime was blocked.
    suspended_wakers: Mutex<Vec<Waker>>,
    random: Mutex<StdRng>,
    /// Each task on the client's runtime owns a clone.
    tasks: Arc<()>,
}

/// Whether and how a client is paused.
#[derive(Clone, Copy, Default)]
struct PauseState {
    /// The true time at which the current pause began. During the pause, the client's clock keeps
    /// returning the value that it had then.
    paused_since: Option<Duration>,
    /// The total time for which the client's clock stood still because its whole machine was
    /// frozen.
    lost_time: Duration,
    last_machine_freeze: Option<MachineFreeze>,
    /// Whether synchronous work blocks the client's runtime. The clock and the watchdog keep
    /// running.
    is_blocked: bool,
}

/// A period in which a whole machine was frozen, including its clock.
#[derive(Clone, Copy)]
pub(crate) struct MachineFreeze {
    /// When the freeze began, by the machine's own clock.
    pub(crate) at: Moment,
    pub(crate) lasted: Duration,
}

impl ClientEnv {
    pub(crate) fn new(time: TrueTime, rate: MachineClock, seed: u64) -> Arc<Self> {
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        Arc::new(Self(Arc::new(ClientEnvState {
            time,
            clock: rate,
            pause_state: Mutex::default(),
            suspended_wakers: Mutex::default(),
            random,
            tasks: Arc::default(),
        })))
    }

    /// The number of the library's tasks on the client's runtime.
    pub(crate) fn task_count(&self) -> usize {
        Arc::strong_count(&self.0.tasks) - 1
    }

    /// Pauses the process and stops its clock. Has no effect if the process is already paused.
    pub(crate) fn pause(&self) {
        self.0
            .pause_state
            .lock()
            .unwrap()
            .paused_since
            .get_or_insert(self.0.time.now());
    }

    /// Ends the pause as a process pause: the clock jumps ahead by the length of the pause.
    pub(crate) fn resume_process(&self) {
        self.0.pause_state.lock().unwrap().paused_since = None;
    }

    /// Ends the pause as a freeze of the whole machine: the clock continues from where it stopped.
    pub(crate) fn resume_machine(&self) {
        let mut stands = self.0.pause_state.lock().unwrap();
        let Some(since) = stands.paused_since.take() else {
            return;
        };
        let at = self.0.to_moment(since - stands.lost_time);
        let lasted = self.0.time.now() - since;
        stands.last_machine_freeze = Some(MachineFreeze { at, lasted });
        stands.lost_time += lasted;
    }

    /// Suspends the workload and all tasks on the client's runtime.
    pub(crate) fn block_runtime(&self) {
        self.0.pause_state.lock().unwrap().is_blocked = true;
    }

    pub(crate) fn unblock_runtime(&self) {
        self.0.pause_state.lock().unwrap().is_blocked = false;
        // This is safe during a process pause too: a woken task sees the pause and suspends again.
        self.wake_suspended_tasks();
    }

    pub(crate) fn is_runtime_blocked(&self) -> bool {
        self.0.pause_state.lock().unwrap().is_blocked
    }

    pub(crate) fn last_machine_freeze(&self) -> Option<MachineFreeze> {
        self.0.pause_state.lock().unwrap().last_machine_freeze
    }

    /// Runs `work`, but does not poll it while the process is paused or its runtime is blocked.
    pub(crate) async fn run_pausable<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| {
            if self.0.register_if_paused(cx) || self.0.register_if_blocked(cx) {
                Poll::Pending
            } else {
                work.as_mut().poll(cx)
            }
        })
        .await
    }

    /// Wakes the suspended tasks, and fires the timers that became due during the pause.
    pub(crate) fn wake_suspended_tasks(&self) {
        std::mem::take(&mut *self.0.suspended_wakers.lock().unwrap())
            .into_iter()
            .for_each(Waker::wake);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.0.pause_state.lock().unwrap().paused_since.is_some()
    }

    /// The time on the client's clock, as if the current pause had not stopped the clock.
    pub(crate) fn now_ignoring_pause(&self) -> Moment {
        self.0
            .to_moment(self.0.time.now() - self.0.pause_state.lock().unwrap().lost_time)
    }
}

impl ClientEnvState {
    fn to_moment(&self, time: Duration) -> Moment {
        Moment::from_nanos(MONOTONIC_OFFSET_NANOS + self.clock.monotonic_nanos(time))
    }

    /// Returns whether the process is paused. If so, registers the task to be woken on resume.
    fn register_if_paused(&self, cx: &Context<'_>) -> bool {
        let stands_still = self.pause_state.lock().unwrap().paused_since.is_some();
        if stands_still {
            self.suspended_wakers
                .lock()
                .unwrap()
                .push(cx.waker().clone());
        }
        stands_still
    }

    /// Returns whether the runtime is blocked. If so, registers the task to be woken on unblock.
    fn register_if_blocked(&self, cx: &Context<'_>) -> bool {
        let is_blocked = self.pause_state.lock().unwrap().is_blocked;
        if is_blocked {
            self.suspended_wakers
                .lock()
                .unwrap()
                .push(cx.waker().clone());
        }
        is_blocked
    }

    /// The elapsed true time that the client can see. It does not advance during a pause, and
    /// excludes past freezes of the machine.
    fn visible_elapsed(&self) -> Duration {
        let PauseState {
            paused_since: since,
            lost_time: lost,
            ..
        } = *self.pause_state.lock().unwrap();
        since.unwrap_or_else(|| self.time.now()) - lost
    }
}

impl Env for ClientEnv {
    fn now(&self) -> Moment {
        self.0.to_moment(self.0.visible_elapsed())
    }

    fn wall_micros(&self) -> u64 {
        self.0.clock.wall_micros(self.0.visible_elapsed())
    }

    fn random(&self) -> u128 {
        self.0.random.lock().unwrap().random()
    }

    fn wrap_task(&self, mut task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.0);
        let counted = Arc::clone(&shared.tasks);
        let unless_blocked = poll_fn(move |cx| {
            let _counted = &counted;
            if shared.register_if_blocked(cx) {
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
    shared: Arc<ClientEnvState>,
}

impl Timer for SimTimer {
    fn poll_reached(&mut self, at: Moment, cx: &mut Context<'_>) -> Poll<()> {
        self.shared.register_if_paused(cx);
        self.inner.poll_reached(at, cx)
    }
}
