//! The fault plan. Before a run starts, the seed determines which fault is applied to which victim
//! (a node or a client), and when.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use redlock_testing::{ClientFault, Clients, Data, Nemesis};

use super::scenario::{Count, Fault, Harm, Reach, Scenario, Timing, faults_end};
use redlock_testing::support::Random;

/// How long a victim still counts as faulty after healing, when further random faults are chosen.
/// Clients take up to a second to reconnect to a node.
const AFTERMATH: Duration = Duration::from_secs(1);
/// The maximum number of faults in one run. A scenario that needs more would inject a fault every
/// few milliseconds.
const FAULTS_MAX: usize = 100_000;

/// A planned fault of one node or one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Planned {
    /// When the fault starts, measured from the beginning of the run.
    pub(crate) at: Duration,
    /// When the fault is healed, or `None` if it needs no healing.
    pub(crate) until: Option<Duration>,
    pub(crate) act: Act,
    /// The name of the fault in the scenario file.
    pub(crate) name: &'static str,
    pub(crate) origin: Origin,
}

/// The part of the scenario that a fault comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A scheduled fault: its index in the scenario, and the index of the repetition.
    Scheduled {
        fault: usize,
        repetition: usize,
    },
    Random,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Act {
    Node { node: usize, nemesis: Nemesis },
    Client { client: usize, fault: ClientFault },
}

/// How many random faults are drawn to find one with an available victim. If all draws fail, no
/// fault is planned for that moment.
const DRAWS: u32 = 8;

/// Plans all faults of a run, sorted by start time. `quarantine` is how long a node's votes do not
/// count after it has lost its data.
pub(crate) fn draw(scenario: &Scenario, quarantine: Duration, seed: u64) -> Vec<Planned> {
    let mut planner = Planner {
        end: faults_end(scenario.duration),
        quarantine,
        rng: Random::new(seed),
        nodes: vec![Busy::default(); scenario.nodes.len()],
        clients: vec![Busy::default(); scenario.clients],
        planned: Vec::new(),
    };
    for (number, fault) in scenario.faults.iter().enumerate() {
        planner.schedule(number, fault);
    }
    if let Some(random) = &scenario.random {
        planner.draw_random(random);
    }
    planner
        .planned
        .retain(|planned| !scenario.leaves_out(planned.name));
    planner.planned.sort_by_key(|planned| planned.at);
    planner.planned
}

impl Fault {
    /// Returns the number of [`Act`]s in one repetition of this scheduled fault, assuming that none
    /// of its victims is already faulty.
    pub(crate) fn acts(&self, nodes: usize, clients: usize) -> usize {
        let all = match self.harm {
            Harm::Client(_) => clients,
            Harm::Node(_) | Harm::Way { .. } => nodes,
        };
        let victims = match &self.reach {
            Reach::These(these) => these.iter().collect::<BTreeSet<_>>().len(),
            Reach::Drawn(count) => count.of(all),
        };
        let ways = match self.harm {
            Harm::Way { clients: some, .. } => some.of(clients),
            Harm::Node(_) | Harm::Client(_) => 1,
        };
        victims * ways
    }
}

impl Planned {
    /// Postpones the fault to start at `at`. The fault keeps its duration, but is healed by `end`
    /// at the latest.
    pub(crate) fn moved_to(self, at: Duration, end: Duration) -> Self {
        let later = at.saturating_sub(self.at);
        let until = self.until.map(|healed| (healed + later).min(end));
        Self { at, until, ..self }
    }
}

impl Act {
    /// Whether the two faults cannot be active at once. They conflict if they have the same victim,
    /// unless each affects only a single client's route to that node.
    pub(crate) fn meets(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Client { client, .. }, Self::Client { client: other, .. }) => client == other,
            (
                Self::Node { node, nemesis },
                Self::Node {
                    node: other,
                    nemesis: second,
                },
            ) => {
                let is_way = |nemesis: &Nemesis| {
                    matches!(
                        nemesis,
                        Nemesis::Link {
                            from: Clients::One(_),
                            ..
                        }
                    )
                };
                node == other && !(is_way(nemesis) && is_way(second))
            }
            (Self::Client { .. }, Self::Node { .. }) | (Self::Node { .. }, Self::Client { .. }) => {
                false
            }
        }
    }
}

/// The periods in which one node or client is faulty.
#[derive(Debug, Clone, Default)]
struct Busy(Vec<Range<Duration>>);

impl Busy {
    /// Whether the victim is faulty at any time in `stretch`. Both ends are inclusive, so that a
    /// victim gets no new fault at the very moment of its healing.
    fn meets(&self, stretch: &Range<Duration>) -> bool {
        self.0
            .iter()
            .any(|busy| busy.start <= stretch.end && stretch.start <= busy.end)
    }
}

struct Planner {
    /// The time by which all faults are healed.
    end: Duration,
    quarantine: Duration,
    rng: Random,
    /// For each node, the periods in which it is faulty and must not get another fault.
    nodes: Vec<Busy>,
    clients: Vec<Busy>,
    planned: Vec<Planned>,
}

impl Planner {
    /// Returns the faulty periods of the possible victims of `harm`: all clients or all nodes.
    fn busy(&mut self, harm: &Harm) -> &mut Vec<Busy> {
        match harm {
            Harm::Client(_) => &mut self.clients,
            Harm::Node(_) | Harm::Way { .. } => &mut self.nodes,
        }
    }

    fn schedule(&mut self, number: usize, fault: &Fault) {
        let (mut at, every) = match fault.timing {
            Timing::Once { at } => (at, None),
            Timing::Repeated { at, every } => (at, Some(every)),
            Timing::Random => return,
        };
        let mut repetition = 0;
        while at < self.end && self.planned.len() < FAULTS_MAX {
            let stretch = self.stretch(fault, at);
            let victims = self.victims(fault, repetition, &stretch);
            let origin = Origin::Scheduled {
                fault: number,
                repetition,
            };
            self.plan(fault, origin, stretch, &victims);
            repetition += 1;
            match every {
                Some(every) => at += every.draw(&mut self.rng),
                None => return,
            }
        }
    }

    fn draw_random(&mut self, random: &super::scenario::Random) {
        let weights: u64 = random
            .faults
            .iter()
            .map(|(weight, _)| u64::from(*weight))
            .sum();
        let mut at = random.every.draw(&mut self.rng);
        let most_nodes = random.nodes.of(self.nodes.len());
        let most_clients = random.clients.of(self.clients.len());
        while at < self.end && self.planned.len() < FAULTS_MAX {
            for _ in 0..DRAWS {
                let mut drawn = self.rng.below(weights.max(1));
                let fault = random.faults.iter().find(|(weight, _)| {
                    let found = drawn < u64::from(*weight);
                    drawn = drawn.saturating_sub(u64::from(*weight));
                    found
                });
                let Some((_, fault)) = fault else { break };
                let stretch = self.stretch(fault, at);
                let room = match fault.harm {
                    Harm::Client(_) => most_clients.saturating_sub(busy(&self.clients, &stretch)),
                    // Neither fault keeps a node from voting, so the limit on faulty nodes does not
                    // apply.
                    Harm::Node(Nemesis::ScriptFlush | Nemesis::ClockStep { .. }) => {
                        self.nodes.len()
                    }
                    Harm::Node(_) | Harm::Way { .. } => {
                        most_nodes.saturating_sub(busy(&self.nodes, &stretch))
                    }
                };
                let mut victims = self.victims(fault, 0, &stretch);
                victims.truncate(room);
                if !victims.is_empty() {
                    self.plan(fault, Origin::Random, stretch, &victims);
                    break;
                }
            }
            at += random.every.draw(&mut self.rng);
        }
    }

    /// Draws the period of a fault that starts at `at`. The period is cut off at the end of the
    /// fault phase.
    fn stretch(&mut self, fault: &Fault, at: Duration) -> Range<Duration> {
        let lasts = fault
            .lasts
            .map_or(Duration::ZERO, |range| range.draw(&mut self.rng));
        at..(at + lasts).min(self.end)
    }

    /// Chooses the victims of a fault among the nodes or clients that are healthy throughout
    /// `stretch`. Returns fewer than the fault asks for if too few are healthy.
    fn victims(
        &mut self,
        fault: &Fault,
        repetition: usize,
        stretch: &Range<Duration>,
    ) -> Vec<usize> {
        let busy = self.busy(&fault.harm);
        let all = busy.len();
        let free: Vec<usize> = (0..all).filter(|one| !busy[*one].meets(stretch)).collect();
        match &fault.reach {
            Reach::These(these) => free.into_iter().filter(|one| these.contains(one)).collect(),
            Reach::Drawn(Count::Next) => free
                .into_iter()
                .filter(|one| *one == repetition % all)
                .collect(),
            Reach::Drawn(count) => self
                .rng
                .shuffled(free)
                .into_iter()
                .take(count.of(all))
                .collect(),
        }
    }

    /// Adds a fault to the plan for each of its victims. All victims are healed at the same time.
    fn plan(&mut self, fault: &Fault, origin: Origin, stretch: Range<Duration>, victims: &[usize]) {
        if victims.is_empty() {
            return;
        }
        let at = stretch.start;
        let until = fault.lasts.map(|_| stretch.end);
        let clients = match &fault.harm {
            Harm::Way { clients, .. } => {
                let all: Vec<usize> = (0..self.clients.len()).collect();
                self.rng
                    .shuffled(all)
                    .into_iter()
                    .take(clients.of(self.clients.len()))
                    .collect()
            }
            Harm::Node(_) | Harm::Client(_) => Vec::new(),
        };
        let aftermath = match origin {
            // For scheduled faults, the scenario alone decides when the next fault follows.
            Origin::Scheduled { .. } => Duration::ZERO,
            Origin::Random => self.aftermath(&fault.harm),
        };
        let name = fault.name;
        let busy = at..stretch.end + aftermath;
        for victim in victims {
            let node = *victim;
            let acts = match &fault.harm {
                Harm::Client(fault) => vec![Act::Client {
                    client: *victim,
                    fault: *fault,
                }],
                Harm::Node(nemesis) => vec![Act::Node {
                    node,
                    nemesis: nemesis.clone(),
                }],
                Harm::Way { link, .. } => {
                    let links = clients.iter().map(|client| Nemesis::Link {
                        from: Clients::One(*client),
                        link: *link,
                    });
                    links.map(|nemesis| Act::Node { node, nemesis }).collect()
                }
            };
            self.busy(&fault.harm)[*victim].0.push(busy.clone());
            let planned = acts.into_iter().map(|act| Planned {
                at,
                until,
                act,
                name,
                origin,
            });
            self.planned.extend(planned);
        }
    }

    fn aftermath(&self, harm: &Harm) -> Duration {
        match harm {
            Harm::Node(
                Nemesis::Kill { data: Data::Lost }
                | Nemesis::Restart { data: Data::Lost }
                | Nemesis::FlushAll,
            ) => self.quarantine + AFTERMATH,
            // Neither fault keeps a node from voting.
            Harm::Node(Nemesis::ScriptFlush | Nemesis::ClockStep { .. }) => Duration::ZERO,
            Harm::Node(_) | Harm::Way { .. } | Harm::Client(_) => AFTERMATH,
        }
    }
}

fn busy(all: &[Busy], stretch: &Range<Duration>) -> usize {
    all.iter().filter(|busy| busy.meets(stretch)).count()
}

#[cfg(test)]
mod tests;
