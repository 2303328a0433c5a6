//! The days of the record. Each differs from the others in a way that has mattered to callers.

use std::ops::Range;

use super::day::Fault::{
    AllPause, DeadConnections, DeadNodeAndJitter, FarNodeStandsIn, Jitter, OneHung, OnePauses,
    Overload, Retransmission,
};
use super::day::{Callers, Day, Fault};
use super::work::HELD;
use super::work::TokenUse::{ExtendAndRelease, Keep, ReleaseTooLate, Shorten, ShortenTooLate};
use super::work::Wait::{Default, Millis, Short, Try};
use super::work::Work::{
    self, AnyMutex, AnyPair, AnySemaphore, Extend, Job, Leave, Lock, OneMutex, OneReader,
    OneSemaphore, Only, Token, With,
};
use crate::verification::simulation::rig::locks::LockKind::{
    Leader, Multi, Mutex, Permit, Reader, Writer,
};

/// Days on which one client stays far below the capacity of the nodes: the work, the fault, the number
/// of nodes, and the round trip in milliseconds.
const ORDINARY: &[(Work, Fault, usize, u32)] = &[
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
    (Token(Keep), AllPause(550), 1, 20),
    (Token(Keep), AllPause(550), 3, 70),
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
    (Token(Keep), FarNodeStandsIn, 3, 1),
    (Lock(Mutex, Try), DeadConnections, 1, 1),
    (Lock(Writer, Default), DeadConnections, 3, 20),
    (Extend(3), DeadConnections, 1, 20),
    (Extend(10), DeadConnections, 1, 20),
    (Leave(3), DeadConnections, 3, 20),
    (Job, DeadConnections, 1, 70),
];

pub(super) fn days() -> impl Iterator<Item = Day> {
    let ordinary = ORDINARY
        .iter()
        .map(|&(work, fault, nodes, round_trip_ms)| Day {
            groups: vec![callers(&format!("{work:?}"), work, 25, 10, 0..1)],
            fault,
            nodes,
            round_trip_ms,
            seconds: 10,
            runs: match (work, fault) {
                // Whether a call meets the fault's worst moment is a matter of chance.
                (_, DeadNodeAndJitter | FarNodeStandsIn) | (Lock(Multi, _), _) => 4,
                _ => 1,
            },
        });
    ordinary.chain(crowded_days())
}

/// Days on which callers compete. A round trip of 8 ms takes 10, because timers count whole milliseconds.
#[rustfmt::skip]
fn crowded_days() -> Vec<Day> {
    let healthy = Fault::None;
    vec![
        day(healthy, 8, 2, [callers("full mutex, 3 trips", OneMutex(Millis(30)), 60, 50, 0..4)]),
        day(healthy, 8, 1, [callers("full mutex, 10 trips, one client", OneMutex(Millis(100)), 60, 50, 0..1)]),
        day(healthy, 58, 4, [callers("full mutex, 2 trips", OneMutex(Millis(100)), 30, 50, 0..4)]),
        day(healthy, 8, 2, [bursts(16, callers("full mutex, bursts, 20 trips", OneMutex(Millis(200)), 48, 20, 0..4))]),
        day(healthy, 8, 1, [callers("full mutex, long waits", OneMutex(Default), 40, 30, 0..4)]),
        day(AllPause(300), 8, 2, [callers("full mutex, 20 trips", OneMutex(Millis(200)), 60, 50, 0..4)]),
        day(OneHung, 8, 2, [callers("full mutex, 20 trips", OneMutex(Millis(200)), 60, 50, 0..4)]),
        day(healthy, 8, 2, [bursts(64, callers("full semaphore, bursts, 5 trips, one client", OneSemaphore(16, Millis(50)), 64, 60, 0..1))]),
        day(healthy, 8, 3, [bursts(64, callers("full semaphore, bursts, 5 trips", OneSemaphore(16, Millis(50)), 64, 60, 0..4))]),
        day(healthy, 38, 8, [callers("full semaphore, 5 trips", OneSemaphore(8, Millis(200)), 100, 100, 0..4)]),
        day(healthy, 58, 8, [callers("full semaphore, 3 trips", OneSemaphore(8, Millis(200)), 100, 100, 0..4)]),
        day(Jitter(40), 8, 8, [callers("full semaphore, 200 ms", OneSemaphore(8, Millis(200)), 100, 100, 0..4)]),
        day(AllPause(300), 8, 2, [callers("half-empty semaphore, 20 trips", OneSemaphore(100, Millis(200)), 100, 500, 0..3)]),
        day(OneHung, 2, 8, [callers("12 busy semaphores, 200 ms", AnySemaphore(12, Millis(200)), 150, 100, 0..4)]),
        day(Overload(600), 2, 32, [callers("8 full mutexes, 200 ms", AnyMutex(8, Millis(200)), 150, 50, 0..4)]),
        day(Overload(350), 2, 4, [callers("full semaphore, 200 ms", OneSemaphore(16, Millis(200)), 200, 100, 0..4)]),
        day(healthy, 8, 4, [
            bursts(16, callers("bursts of waiters for spare permits", OneSemaphore(48, Millis(200)), 48, 200, 0..1)),
            callers("+ tries of other clients", OneSemaphore(48, Try), 100, 200, 1..4),
        ]),
        day(healthy, 8, 2, [
            callers("waiters for scarce permits", OneSemaphore(8, Short), 60, 100, 0..1),
            callers("+ tries of the same client", OneSemaphore(8, Try), 60, 100, 0..1),
        ]),
        day(healthy, 8, 2, [
            callers("waiters with a limit of 2", OneSemaphore(2, Short), 20, 50, 0..2),
            callers("+ tries with a limit of 16", OneSemaphore(16, Try), 40, 200, 2..4),
        ]),
        day(healthy, 8, 4, [
            callers("waiters for a busy mutex", OneMutex(Short), 15, 30, 0..2),
            callers("+ tries of all clients", OneMutex(Try), 80, 10, 0..4),
        ]),
        day(healthy, 8, 8, [
            callers("writers", OneMutex(Short), 8, 30, 0..2),
            callers("+ waiting readers", OneReader(Millis(200)), 50, 40, 0..4),
            callers("+ trying readers", OneReader(Try), 50, 40, 0..4),
        ]),
        day(healthy, 1, 2, [bursts(2, callers("bystanders alone", OneMutex(Millis(2000)), 40, 10, 0..3))]),
        day(healthy, 1, 2, [
            callers("waiters for a pair with a held key", With(HELD, Millis(2000)), 10, 10, 0..3),
            bursts(2, callers("+ bystanders on the other key", OneMutex(Millis(2000)), 40, 10, 0..3)),
        ]),
        day(healthy, 1, 2, [
            callers("waiters for a pair of busy keys", AnyPair(2, Millis(2000)), 10, 10, 0..4),
            callers("+ users of one of the keys", AnyMutex(2, Millis(2000)), 80, 10, 0..4),
        ]),
        day(healthy, 1, 4, [
            callers("waiters for a quiet and a full key", With("a", Millis(200)), 15, 10, 0..2),
            callers("+ users of the quiet key", Only("a", Millis(200)), 20, 10, 2..4),
            callers("+ users of the full key", OneMutex(Millis(200)), 80, 10, 2..6),
        ]),
        day(healthy, 1, 2, [callers("full overlapping pairs", AnyPair(4, Millis(200)), 150, 10, 0..4)]),
        day(OnePauses(550), 8, 1, [
            callers("token locks, extended", Token(ExtendAndRelease), 20, 0, 0..2),
            callers("+ shortened", Token(Shorten), 20, 0, 0..2),
        ]),
        day(healthy, 8, 1, [
            callers("token locks, shortened too late", Token(ShortenTooLate), 20, 0, 0..2),
            callers("+ released too late", Token(ReleaseTooLate), 20, 0, 0..2),
        ]),
    ]
}

fn day<const N: usize>(fault: Fault, round_trip_ms: u32, runs: u64, groups: [Callers; N]) -> Day {
    Day {
        groups: groups.into(),
        fault,
        nodes: 3,
        round_trip_ms,
        seconds: 4,
        runs,
    }
}

fn callers(
    name: &str,
    work: Work,
    per_second: u32,
    hold_ms: u32,
    clients: Range<usize>,
) -> Callers {
    Callers {
        name: name.to_owned(),
        work,
        hold_ms,
        per_second,
        burst: 1,
        clients,
    }
}

fn bursts(burst: u32, callers: Callers) -> Callers {
    Callers { burst, ..callers }
}
