//! Carries out the decisions of [`GuardianState`] on real processes.
//!
//! A search of `/proc` can take longer than the rest of the lease. It therefore runs beside the timers
//! and messages, and the command's process group gets each signal at once.

use std::fmt;
use std::future::pending;
use std::pin::Pin;

use redlock_console::processes::{
    Background, Broadcast, Descendants, Exited, Process, Reaper, format_names,
};
use rustix::process::{Signal, kill_process};

use super::guardian_protocol::FromGuardian;
use super::guardian_state::{Action, Event, GuardianState, Listing};
use super::policy::GuardianConfig;
use super::{Moment, sleep_towards};

#[derive(Debug)]
pub(super) struct GuardianDriver {
    state: GuardianState,
    descendants: Descendants,
    work_search: Search<Background>,
    /// The last result of `work_search`.
    background: Background,
    process_search: Search<Vec<Process>>,
    requests: Requests,
}

/// The actions that wait for the processes to be found. They share one search.
#[derive(Debug, Default)]
struct Requests {
    broadcasts: Vec<Broadcast>,
    listings: Vec<Listing>,
    has_kill: bool,
}

impl GuardianDriver {
    pub(super) fn new(config: GuardianConfig, descendants: Descendants) -> Self {
        Self {
            state: GuardianState::new(config),
            descendants,
            work_search: Search::Idle,
            background: Background::default(),
            process_search: Search::Idle,
            requests: Requests::default(),
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.state.wake_at().is_none() && !self.is_searching()
    }

    fn is_searching(&self) -> bool {
        !self.work_search.is_idle() || !self.process_search.is_idle()
    }

    /// Runs the searches until one has ended, a child may have exited, or a timer may be due. Cancel
    /// safe.
    pub(super) async fn wait(&mut self, reaper: &mut Reaper) {
        let is_searching = self.is_searching();
        tokio::select! {
            biased;
            () = sleep_towards(self.state.wake_at().unwrap_or(Moment::MAX)) => {}
            () = reaper.wait_for_child_exit(), if !is_searching => {}
            () = self.process_search.run() => {}
            () = self.work_search.run() => {}
        }
    }

    /// Handles the results of searches, the exits of children, then `inputs`, and then the timers.
    /// Passes each message for the tool to `send`.
    pub(super) fn handle(
        &mut self,
        inputs: impl IntoIterator<Item = Event>,
        now: Moment,
        send: &mut impl FnMut(FromGuardian),
    ) {
        if let Some(found) = self.process_search.take_result() {
            self.serve_requests(&found, now, send);
        }
        if let Some(background) = self.work_search.take_result() {
            let work = background.work().to_vec();
            self.background = background;
            self.apply(Event::WorkSearched(work), now, send);
        }
        self.reap(now, send);
        for event in inputs.into_iter().chain([Event::Tick]) {
            self.apply(event, now, send);
        }
    }

    /// Reaps nothing during a search, which must still find the children that have just exited.
    fn reap(&mut self, now: Moment, send: &mut impl FnMut(FromGuardian)) {
        while !self.is_searching() {
            let event = match self.descendants.reap_one() {
                Some(Exited::Command(status)) => Event::CommandExited(status),
                Some(Exited::Orphan) => Event::OrphanExited,
                None if self.descendants.have_all_exited() => {
                    return self.apply(Event::AllExited, now, send);
                }
                None => return,
            };
            self.apply(event, now, send);
        }
    }

    fn apply(&mut self, event: Event, now: Moment, send: &mut impl FnMut(FromGuardian)) {
        for action in self.state.handle(event, now) {
            match action {
                Action::Send(message) => send(message),
                Action::SendNames(listing) => self.request().listings.push(listing),
                Action::SignalCommand(signal) => {
                    let command = self.descendants.command();
                    let _ = command.map(|command| kill_process(command, signal));
                }
                Action::SignalAll(signal) => self.broadcast(signal),
                Action::Terminate => {
                    self.broadcast(Signal::TERM);
                    self.broadcast(Signal::CONT);
                }
                Action::Kill => {
                    self.descendants.kill_groups();
                    self.request().has_kill = true;
                }
                Action::FindWork => self.work_search.start(self.descendants.search_background()),
                Action::TerminateFeeders => {
                    let names = self.background.terminate_feeders();
                    self.apply(Event::FeedersTerminated(names), now, send);
                }
            }
        }
    }

    fn broadcast(&mut self, signal: Signal) {
        let broadcast = self.descendants.begin_broadcast(signal);
        let waiting = &mut self.request().broadcasts;
        // The kernel merges pending signals too.
        waiting.retain(|earlier| earlier.signal() != signal);
        waiting.push(broadcast);
    }

    /// Starts a search unless one is running, and returns the requests that it will serve.
    fn request(&mut self) -> &mut Requests {
        self.process_search.start(self.descendants.search());
        &mut self.requests
    }

    fn serve_requests(
        &mut self,
        found: &[Process],
        now: Moment,
        send: &mut impl FnMut(FromGuardian),
    ) {
        let requests = std::mem::take(&mut self.requests);
        for listing in requests.listings {
            let mut listed = found.to_vec();
            // In the other listings, a zombie has died of the signal that they report.
            listed.retain(|process| !process.is_zombie || listing != Listing::Stuck);
            send(listing.to_message(format_names(&listed)));
        }
        for broadcast in requests.broadcasts {
            broadcast.finish(found);
        }
        if requests.has_kill {
            let sweep = self.descendants.kill_found(found);
            self.apply(Event::Swept(sweep), now, send);
        }
    }
}

/// A search that keeps its progress when [`GuardianDriver::wait`] is cancelled.
enum Search<T> {
    Idle,
    Running(Pin<Box<dyn Future<Output = T> + Send>>),
    Ended(T),
}

impl<T> Search<T> {
    fn is_idle(&self) -> bool {
        matches!(self, Self::Idle)
    }

    /// Does nothing if a search has already started.
    fn start(&mut self, search: impl Future<Output = T> + Send + 'static) {
        if self.is_idle() {
            *self = Self::Running(Box::pin(search));
        }
    }

    /// Resolves when there is a result. Cancel safe.
    async fn run(&mut self) {
        match self {
            Self::Idle => pending().await,
            Self::Running(search) => *self = Self::Ended(search.await),
            Self::Ended(_) => {}
        }
    }

    fn take_result(&mut self) -> Option<T> {
        match std::mem::replace(self, Self::Idle) {
            Self::Ended(result) => Some(result),
            unfinished @ (Self::Idle | Self::Running(_)) => {
                *self = unfinished;
                None
            }
        }
    }
}

impl<T> fmt::Debug for Search<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Idle => "Idle",
            Self::Running(_) => "Running",
            Self::Ended(_) => "Ended",
        })
    }
}
