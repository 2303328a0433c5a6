//! The record of calls, which shows what a change costs users without overload.

mod day;

use super::{Record, Scene};
use crate::verification::simulation::locks::LockKind::{
    Leader, Multi, Mutex, Permit, Reader, Writer,
};
use day::Fault::{
    AllPause, DeadConnections, DeadNodeAndJitter, FarNodeStandsIn, OnePauses, Retransmission,
};
use day::Wait::{Default, Short, Try};
use day::Work::{Extend, Job, Leave, Lock, OneMutex, OneSemaphore, TokenLock};
use day::{Day, Fault, Work};

const RECORD: Record<3> = Record {
    file: "calls.txt",
    head: "Written by `make records`: the ranges over 8 seeds. calls/day.rs defines the terms.

work                       fault             nodes  round trip",
    figures: ["failed calls", "lost holders", "   p99 in ms"],
    seeds: 8,
};

/// The work, the fault, the number of nodes, and the round trip in milliseconds.
const DAYS: &[(Work, Fault, usize, u32)] = &[
    (Lock(Mutex, Try), Fault::None, 3, 1),
    (Lock(Leader, Short), Fault::None, 1, 70),
    (OneMutex(Short), Fault::None, 3, 1),
    (OneSemaphore(50, Try), Fault::None, 1, 70),
    (OneSemaphore(50, Short), Fault::None, 1, 70),
    (OneSemaphore(3, Default), Fault::None, 3, 70),
    (Lock(Mutex, Try), OnePauses(2000), 3, 20),
    (Lock(Multi, Short), OnePauses(550), 3, 1),
    (OneSemaphore(50, Short), OnePauses(1000), 3, 20),
    (Leave(3), OnePauses(2000), 3, 20),
    (Lock(Mutex, Try), AllPause(300), 1, 1),
    (Lock(Reader, Try), AllPause(300), 3, 70),
    (Lock(Writer, Short), AllPause(300), 1, 20),
    (OneSemaphore(50, Short), AllPause(300), 1, 70),
    (TokenLock, AllPause(550), 1, 20),
    (TokenLock, AllPause(550), 3, 70),
    (Lock(Mutex, Short), AllPause(550), 1, 20),
    (Lock(Leader, Try), AllPause(550), 1, 20),
    (Lock(Multi, Default), AllPause(550), 1, 1),
    (Lock(Permit, Try), AllPause(1000), 1, 20),
    (Lock(Reader, Short), AllPause(1000), 1, 1),
    (Lock(Leader, Default), AllPause(1000), 1, 70),
    (Job, AllPause(1000), 1, 20),
    (Extend(10), AllPause(1500), 1, 70),
    (Leave(3), AllPause(1500), 1, 70),
    (Lock(Mutex, Default), AllPause(2000), 3, 20),
    (OneSemaphore(50, Default), AllPause(2000), 1, 20),
    (Leave(3), AllPause(2000), 1, 20),
    (Leave(10), AllPause(2000), 1, 70),
    (Lock(Writer, Try), Retransmission, 1, 70),
    (Lock(Mutex, Short), Retransmission, 1, 70),
    (Lock(Multi, Try), Retransmission, 3, 1),
    (Lock(Mutex, Try), DeadNodeAndJitter, 3, 70),
    (Lock(Permit, Short), DeadNodeAndJitter, 3, 20),
    (Lock(Reader, Default), DeadNodeAndJitter, 3, 70),
    (Lock(Mutex, Try), FarNodeStandsIn, 3, 1),
    (TokenLock, FarNodeStandsIn, 3, 1),
    (Lock(Mutex, Try), DeadConnections, 1, 1),
    (Lock(Writer, Default), DeadConnections, 3, 20),
    (Extend(3), DeadConnections, 1, 20),
    (Extend(10), DeadConnections, 1, 20),
    (Leave(3), DeadConnections, 3, 20),
    (Job, DeadConnections, 1, 70),
];

#[test]
fn calls_are_as_recorded() {
    RECORD.check(DAYS.iter().map(|&(work, fault, nodes, round_trip_ms)| Day {
        work,
        fault,
        nodes,
        round_trip_ms,
    }));
}

impl Scene<3> for Day {
    fn labels(&self) -> Vec<String> {
        let work = format!("{:?}", self.work);
        let fault = format!("{:?}", self.fault);
        vec![format!(
            "{work:27}{fault:18}{:5}{:9} ms",
            self.nodes, self.round_trip_ms
        )]
    }

    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn simulate(&self, seed: u64) -> Vec<[usize; 3]> {
        vec![Day::simulate(*self, seed).await]
    }

    fn is_quick(&self) -> bool {
        true
    }
}
