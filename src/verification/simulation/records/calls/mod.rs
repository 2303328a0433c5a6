//! The record of calls: what each group of callers gets on a day. [`days`] lists the days.

mod day;
mod days;
mod work;

use super::{Record, Scene};
use day::{Day, Run};
use work::Ending;

/// Keeps the record at about a minute of one core in `make test`.
const QUICK_CALLS_MAX: u64 = 1000;

const RECORD: Record<8> = Record {
    file: "calls.txt",
    head: "\
Written by `make records`: the ranges over 8 seeds. calls/days.rs defines the rows, and a row with + shares the day above it.
  lost       holders that have lost their locks, among the callers and four bystanders that hold a lock all day
  p99        of the time in ms until a call has failed, or has done its work
  share      the served calls of the worst client, in percent of the mean
  commands   of the busiest node, for 10 calls of the day
  tasks      how many more tasks than before the clients have, once the locks have expired

callers                                      fault             nodes  round trip",
    figures: ["served", "contended", "outage", "lost", "p99", "share", "commands", "tasks"],
    seeds: 8,
};

#[test]
fn calls_are_as_recorded() {
    RECORD.check(days::days());
}

impl Scene<8> for Day {
    fn labels(&self) -> Vec<String> {
        let fault = format!("{:?}", self.fault);
        let network = format!("{fault:18}{:5}{:9} ms", self.nodes, self.round_trip_ms);
        let names = self.groups.iter().map(|callers| &callers.name);
        names.map(|name| format!("{name:45}{network}")).collect()
    }

    fn simulate(&self, seed: u64) -> Vec<[usize; 8]> {
        let seeds = seed * self.runs..(seed + 1) * self.runs;
        let runs: Vec<_> = seeds.map(|seed| self.run(seed)).collect();
        let groups = 0..self.groups.len();
        groups.map(|group| self.figures(group, &runs)).collect()
    }

    fn is_quick(&self) -> bool {
        let per_second: u32 = self.groups.iter().map(|it| it.per_second).sum();
        u64::from(per_second * self.seconds) * self.runs <= QUICK_CALLS_MAX
    }
}

impl Day {
    fn figures(&self, group: usize, runs: &[Run]) -> [usize; 8] {
        let calls = || runs.iter().flat_map(|run| &run.calls[group]);
        let count = |ending| calls().filter(|call| call.ending == ending).count();
        let sum = |figure: fn(&Run) -> usize| runs.iter().map(figure).sum::<usize>();
        let mut times: Vec<_> = calls().map(|call| call.took).collect();
        times.sort_unstable();
        let clients = self.groups[group].clients.clone();
        let served = calls().filter(|call| call.ending == Ending::Served);
        let shares = clients.map(|client| served.clone().filter(|it| it.client == client).count());
        let shares: Vec<_> = shares.collect();
        [
            count(Ending::Served),
            count(Ending::Contended),
            count(Ending::Outage),
            count(Ending::Lost) + sum(|run| run.lost_holders),
            times[times.len() * 99 / 100].as_millis() as usize,
            100 * shares.iter().min().unwrap() * shares.len() / count(Ending::Served).max(1),
            10 * sum(|run| run.commands) / sum(|run| run.calls.iter().flatten().count()),
            sum(|run| run.tasks_left),
        ]
    }
}
