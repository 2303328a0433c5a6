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

/// Any day will do.
const EPOCH_MICROS: u64 = 1_800_000_000_000_000;

/// The paused time of tokio since the beginning of the run.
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

/// The clock of a machine: its rate against true time, and how far its wall clock is off.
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

/// Time and randomness of one client.
pub(super) struct ClientEnv(Arc<Shared>);

struct Shared {
    time: TrueTime,
    rate: MachineClock,
    stands: Mutex<PauseState>,
    /// Timers and work that were looked at while the process stood still.
    overslept: Mutex<Vec<Waker>>,
    random: Mutex<StdRng>,
}

/// Whether and how a client stands still.
#[derive(Clone, Copy, Default)]
struct PauseState {
    /// Since when the process stands still: its clock then does, too, for whoever reads it.
    since: Option<Duration>,
    /// How much time the clock has lost, because the whole machine stood still.
    lost: Duration,
    last: Option<MachineFreeze>,
    /// Whether synchronous work blocks the client's runtime. The clock and the watchdog go on.
    is_blocked: bool,
}

/// A time in which a machine stood still with its clock.
#[derive(Clone, Copy)]
pub(super) struct MachineFreeze {
    /// By the machine's own clock.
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

    /// Stops the clock; one that is stopped already stays so.
    pub(super) fn freeze(&self) {
        self.0
            .stands
            .lock()
            .unwrap()
            .since
            .get_or_insert(self.0.time.now());
    }

    /// The process goes on, and its clock has gone on meanwhile.
    pub(super) fn thaw(&self) {
        self.0.stands.lock().unwrap().since = None;
    }

    /// The machine goes on, and so does its clock.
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

    /// Suspends the work and all tasks on the client's runtime.
    pub(super) fn block(&self) {
        self.0.stands.lock().unwrap().is_blocked = true;
    }

    pub(super) fn unblock(&self) {
        self.0.stands.lock().unwrap().is_blocked = false;
        // Work that is woken while the process stands still goes back to sleep.
        self.wake();
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.0.stands.lock().unwrap().is_blocked
    }

    pub(super) fn last_standstill(&self) -> Option<MachineFreeze> {
        self.0.stands.lock().unwrap().last
    }

    /// Works, except while the process stands still or its runtime is blocked.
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

    /// Lets work go on, and timers go off whose moment has passed while the process stood still.
    pub(super) fn wake(&self) {
        std::mem::take(&mut *self.0.overslept.lock().unwrap())
            .into_iter()
            .for_each(Waker::wake);
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.0.stands.lock().unwrap().since.is_some()
    }

    /// What the clock says, or would say if the process did not stand still.
    pub(super) fn truly_now(&self) -> Moment {
        self.0
            .moment(self.0.time.now() - self.0.stands.lock().unwrap().lost)
    }
}

impl Shared {
    fn moment(&self, time: Duration) -> Moment {
        Moment::from_nanos(CLOCK_OFFSET_NANOS + self.rate.nanos(time))
    }

    /// Whether the process stands still. Then the task is woken when it goes on.
    fn stands_still(&self, cx: &Context<'_>) -> bool {
        let stands_still = self.stands.lock().unwrap().since.is_some();
        if stands_still {
            self.overslept.lock().unwrap().push(cx.waker().clone());
        }
        stands_still
    }

    /// Whether the runtime is blocked. Then the task is woken when it runs again.
    fn is_blocked(&self, cx: &Context<'_>) -> bool {
        let is_blocked = self.stands.lock().unwrap().is_blocked;
        if is_blocked {
            self.overslept.lock().unwrap().push(cx.waker().clone());
        }
        is_blocked
    }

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
        let sleeper = TokioTimer::new(Arc::new(Self(Arc::clone(&self.0))));
        Box::new(SimTimer {
            sleeper,
            shared: Arc::clone(&self.0),
        })
    }
}

/// A timer that goes off at once when its moment has passed while the process stood still, as a
/// timerfd does.
struct SimTimer {
    sleeper: TokioTimer,
    shared: Arc<Shared>,
}

impl Timer for SimTimer {
    fn poll_reached(&mut self, at: Moment, cx: &mut Context<'_>) -> Poll<()> {
        self.shared.stands_still(cx);
        self.sleeper.poll_reached(at, cx)
    }
}
