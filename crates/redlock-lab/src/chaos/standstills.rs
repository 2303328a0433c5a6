//! The periods in which the tool itself got no CPU. The nodes, the clients and the service usually
//! share its machine, so such time is no evidence of a lack of progress.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use redlock_console::clock::{self, nanos};

const BEAT_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest standstill. A machine that is merely busy wakes a sleeping thread sooner.
const STANDSTILL_MIN: Duration = Duration::from_millis(100);

/// The standstills of a run, sorted by time.
#[derive(Debug, Default)]
pub(crate) struct Standstills(pub(crate) Vec<Range<u64>>);

impl Standstills {
    /// Returns the *running time* of a period: its length without the standstills.
    pub(crate) fn running_time(&self, period: &Range<u64>) -> Duration {
        let lost = self.within(period).iter().map(|one| {
            let start = one.start.max(period.start);
            one.end.min(period.end).saturating_sub(start)
        });
        let length = period.end.saturating_sub(period.start);
        Duration::from_nanos(length - lost.sum::<u64>())
    }

    /// Returns when this much running time has passed since `start`.
    pub(crate) fn deadline(&self, start: u64, running_time: Duration) -> u64 {
        let mut deadline = start + nanos(running_time);
        for standstill in self.within(&(start..u64::MAX)) {
            if standstill.start < deadline {
                deadline += standstill.end - standstill.start.max(start);
            }
        }
        deadline
    }

    /// Returns the standstills that overlap a period.
    pub(crate) fn within(&self, period: &Range<u64>) -> &[Range<u64>] {
        let later = &self.0[self.0.partition_point(|one| one.end <= period.start)..];
        &later[..later.partition_point(|one| one.start < period.end)]
    }
}

/// A thread that wakes regularly, and so notices standstills. The runner cannot do that, because
/// its own work delays its ticks. The thread ends when this is dropped.
#[derive(Default)]
pub(super) struct Heartbeat(Arc<Mutex<Beats>>);

#[derive(Default)]
struct Beats {
    latest: Option<u64>,
    /// The standstills that are not in the log yet.
    unreported: Vec<Range<u64>>,
}

impl Heartbeat {
    pub(super) fn start(&self) -> io::Result<()> {
        let beats = Arc::downgrade(&self.0);
        let builder = thread::Builder::new().name("heartbeat".to_owned());
        builder.spawn(move || {
            while let Some(beats) = beats.upgrade() {
                let mut beats = beats.lock().unwrap_or_else(PoisonError::into_inner);
                beats.handle_beat(clock::now());
                drop(beats);
                thread::sleep(BEAT_INTERVAL);
            }
        })?;
        Ok(())
    }

    /// Returns the time, and adds all standstills before that time to `standstills`. The call is a
    /// beat too, because the caller may wake before the thread does.
    pub(super) fn now(&self, standstills: &mut Standstills) -> u64 {
        let mut beats = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        beats.handle_beat(now);
        standstills.0.append(&mut beats.unreported);
        now
    }
}

impl Beats {
    fn handle_beat(&mut self, now: u64) {
        let due_at = self.latest.replace(now).unwrap_or(now) + nanos(BEAT_INTERVAL);
        if now >= due_at + nanos(STANDSTILL_MIN) {
            self.unreported.push(due_at..now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standstills_count_neither_for_a_period_nor_towards_a_deadline() {
        let standstills = Standstills(vec![10..20, 30..50]);
        for (period, running) in [(0..10, 10), (0..21, 11), (15..25, 5), (5..60, 25)] {
            let running = Duration::from_nanos(running);
            assert_eq!(standstills.running_time(&period), running);
            assert_eq!(standstills.deadline(period.start, running), period.end);
        }
        for (start, end) in [(32, 40), (40, 32)] {
            assert_eq!(standstills.running_time(&(start..end)), Duration::ZERO);
        }
    }

    #[test]
    fn only_a_much_delayed_beat_is_a_standstill() {
        const MS: u64 = 1_000_000;
        let mut beats = Beats::default();
        for time in [5_000, 5_020, 5_139, 5_259, 5_260] {
            beats.handle_beat(time * MS);
        }
        assert_eq!(beats.unreported, vec![5_159 * MS..5_259 * MS; 1]);
    }
}
