//! The record of stops, which shows what a deploy costs each kind of holder.

mod deploy;

use super::{Record, Scene};
use deploy::Caller::{
    Careless, EndlessLoop, GuardInSleep, Handlers, Loop, Supervisor, Thread, Timer,
};
use deploy::Holder::{Campaign, Job, Lead, LongRequest, Request, Worker};
use deploy::Stop::{
    AfterAll, AfterNothing, AfterServer, AfterStream, Cancelled, Drain, Exit, Resign,
    ResignAndExit, Return, Shutdown,
};
use deploy::{Deploy, Holder, Stop};

const RECORD: Record<7> = Record {
    file: "stops.txt",
    head: "Written by `make records`. stops/deploy.rs defines the terms.

holder                    stop         ",
    figures: [
        "overlap in ms",
        "gap in ms",
        "stop in ms",
        "timed out",
        "losses",
        "cut steps",
        "tasks left",
    ],
    seeds: 1,
};

/// Each holder, and the stops that it meets.
const DEPLOYS: &[(Holder, &[Stop])] = &[
    (Request(3), &[AfterAll, Shutdown, Return, Exit]),
    (Request(15), &[AfterAll, Drain, Shutdown]),
    (Request(40), &[AfterAll, Drain]),
    (LongRequest, &[AfterAll, AfterStream, Drain]),
    (Worker(15), &[AfterNothing, AfterStream, Cancelled]),
    (Worker(40), &[AfterNothing]),
    (Lead(3), &[AfterServer, AfterStream, Shutdown, Return]),
    (Lead(15), &[AfterNothing, Drain, Cancelled]),
    (Lead(40), &[AfterNothing]),
    (Job(15), &[AfterNothing, AfterStream, Drain, Shutdown]),
    (Job(40), &[AfterNothing]),
    (
        Campaign(Loop(3)),
        &[AfterAll, Drain, Shutdown, Return, Exit],
    ),
    (
        Campaign(Loop(15)),
        &[AfterAll, AfterNothing, Resign, ResignAndExit],
    ),
    (Campaign(Loop(40)), &[AfterAll]),
    (
        Campaign(EndlessLoop(3)),
        &[AfterServer, AfterStream, Cancelled],
    ),
    (
        Campaign(Timer),
        &[AfterAll, AfterServer, AfterStream, ResignAndExit],
    ),
    (Campaign(Thread(15)), &[AfterAll, AfterServer, Return]),
    (Campaign(Thread(30)), &[AfterAll]),
    (Campaign(Handlers), &[AfterAll, Resign]),
    (Campaign(Supervisor), &[AfterServer, Drain, Resign]),
    (Campaign(Careless), &[AfterAll]),
    (Campaign(GuardInSleep), &[AfterServer, Resign]),
];

#[test]
fn stops_are_as_recorded() {
    RECORD.check(
        DEPLOYS
            .iter()
            .flat_map(|&(holder, stops)| stops.iter().map(move |&stop| Deploy { holder, stop })),
    );
}

impl Scene<7> for Deploy {
    fn labels(&self) -> Vec<String> {
        let holder = format!("{:?}", self.holder);
        let stop = format!("{:?}", self.stop);
        vec![format!("{holder:26}{stop:13}")]
    }

    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn simulate(&self, seed: u64) -> Vec<[usize; 7]> {
        vec![Deploy::simulate(*self, seed).await]
    }

    fn is_quick(&self) -> bool {
        true
    }
}
