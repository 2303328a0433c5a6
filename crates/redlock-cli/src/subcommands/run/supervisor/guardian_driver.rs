//! Carries out the decisions of [`GuardianState`] on real processes.

use redlock_console::processes::{Descendants, Exited, Reaper};
use rustix::process::kill_process;

use super::guardian_protocol::FromGuardian;
use super::guardian_state::{Action, Event, GuardianState};
use super::policy::GuardianConfig;
use super::{Moment, now, sleep_towards};

#[derive(Debug)]
pub(super) struct GuardianDriver {
    state: GuardianState,
    descendants: Descendants,
}

impl GuardianDriver {
    pub(super) fn new(config: GuardianConfig, descendants: Descendants) -> Self {
        Self {
            state: GuardianState::new(config),
            descendants,
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.state.wake_at().is_none()
    }

    /// Waits until a child may have exited, or a timer may be due. Cancel safe.
    pub(super) async fn wait(&self, reaper: &mut Reaper) {
        tokio::select! {
            () = reaper.wait_for_child_exit() => {}
            () = sleep_towards(self.state.wake_at().unwrap_or(Moment::MAX)) => {}
        }
    }

    /// Handles the exits of children, then `inputs`, and then the timers. Passes each message for the
    /// tool to `send`.
    pub(super) fn handle(
        &mut self,
        inputs: impl IntoIterator<Item = Event>,
        now: Moment,
        send: &mut impl FnMut(FromGuardian),
    ) {
        while let Some(exited) = self.descendants.reap_one() {
            let event = match exited {
                Exited::Command(status) => Event::CommandExited(status),
                Exited::Orphan => Event::OrphanExited,
            };
            self.apply(event, now, send);
        }
        let all_exited = self
            .descendants
            .have_all_exited()
            .then_some(Event::AllExited);
        for event in all_exited.into_iter().chain(inputs).chain([Event::Tick]) {
            self.apply(event, now, send);
        }
    }

    fn apply(&mut self, event: Event, at: Moment, send: &mut impl FnMut(FromGuardian)) {
        for action in self.state.handle(event, at) {
            if let Some(result) = self.perform(action, send) {
                self.apply(result, now(), send);
            }
        }
    }

    fn perform(&mut self, action: Action, send: &mut impl FnMut(FromGuardian)) -> Option<Event> {
        let descendants = &mut self.descendants;
        match action {
            Action::Send(message) => send(message),
            Action::SendNames(listing) => send(listing.to_message(descendants.running_names())),
            Action::SignalCommand(signal) => {
                let _ = kill_process(descendants.command()?, signal);
            }
            Action::SignalAll(signal) => descendants.signal_all(signal),
            Action::Terminate => descendants.terminate(),
            Action::FindWork => return Some(Event::WorkSearched(descendants.background_names())),
            Action::TerminateFeeders => {
                let names = descendants.terminate_feeding_daemons();
                return Some(Event::FeedersTerminated(names));
            }
            Action::Kill => return Some(Event::Swept(descendants.kill())),
        }
        None
    }
}
