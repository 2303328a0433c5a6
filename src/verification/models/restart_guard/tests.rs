//! The scenarios in which the restart guard model is checked.

use super::super::{self as models, BOUNDS, Bounds, find, search, these};
use super::{
    ClientGoal, ClientSpec, Config, DataLoss, Fault, InitialHistory, NODES, ONE_HOLDER, Renewals,
    RestartGuardModel, Rule, Step,
};

const LOCK: ClientGoal = ClientGoal::LockAfterMeetingAll;
const ALL: [usize; NODES] = [0, 1, 2];

fn observer(ttl: u8, aim: ClientGoal) -> ClientSpec {
    ClientSpec {
        ttl,
        meets: ALL.to_vec(),
        aim,
    }
}

/// The first client has seen all nodes, and holds the lock on nodes 0 and 1. The other clients
/// start afterwards.
fn scenario(rule: Rule, menu: &[Fault]) -> RestartGuardModel {
    RestartGuardModel {
        rule,
        steps: 4,
        menu: menu.iter().copied().chain([Fault::Observe(2, 1)]).collect(),
        config: Config::Durable,
        founding: InitialHistory::LongAgo,
        are_here: false,
        // The third client may observe node 1 at any time before the second client starts.
        clients: vec![
            observer(2, LOCK),
            observer(2, LOCK),
            observer(2, ClientGoal::ObserveOnly),
        ],
        renewals: Renewals::No,
        script: vec![Step::Start(0), Step::Execute(0, 0), Step::Execute(0, 1)],
    }
}

/// A fault in which node 1 restarts as a server that persists every write.
fn restart(lost: DataLoss) -> Fault {
    Fault::Restart(1, lost, Config::Durable)
}

/// The node loses all data, is observed, and restarts once more with its data.
fn wiped(rule: Rule) -> RestartGuardModel {
    scenario(rule, &[restart(DataLoss::All), restart(DataLoss::Nothing)])
}

/// The server is not durable at first, but is durable when it is observed after a restart. The
/// record survives the restart, but the locks do not.
fn weak(rule: Rule) -> RestartGuardModel {
    RestartGuardModel {
        config: Config::Weak,
        ..scenario(
            rule,
            &[restart(DataLoss::Locks), restart(DataLoss::Nothing)],
        )
    }
}

/// A replica attaches to a durable master and takes its place before any client has observed it
/// again.
fn promoted(rule: Rule) -> RestartGuardModel {
    scenario(rule, &[Fault::Attach(1), Fault::Promote(1)])
}

/// A wiped node gets its first replica, and may restart.
fn attached(rule: Rule) -> RestartGuardModel {
    let lost = restart(DataLoss::All);
    RestartGuardModel {
        steps: 3,
        ..scenario(rule, &[lost, Fault::Attach(1), restart(DataLoss::Nothing)])
    }
}

/// A node that was declared new restarts, and loses its locks or all its data.
fn declared(rule: Rule) -> RestartGuardModel {
    let lost = [DataLoss::Locks, DataLoss::All].map(|lost| Fault::Restart(1, lost, Config::Weak));
    RestartGuardModel {
        config: Config::Weak,
        founding: InitialHistory::Declared,
        ..scenario(rule, &lost)
    }
}

/// Another long-running server replaces node 1, and later the original server returns.
fn swapped(rule: Rule) -> RestartGuardModel {
    RestartGuardModel {
        steps: 6,
        ..scenario(rule, &[Fault::Swap(1, 3), Fault::Swap(1, 1)])
    }
}

/// Another server replaces node 1, as in `server_replaced`, but it has served as that node before.
fn in_turns(rule: Rule) -> RestartGuardModel {
    RestartGuardModel {
        founding: InitialHistory::InTurns,
        ..swapped(rule)
    }
}

/// The holder has a longer TTL than the next client, which may have observed some nodes before.
fn unequal(rule: Rule) -> RestartGuardModel {
    let mut model = scenario(rule, &[restart(DataLoss::All)]);
    model.menu.truncate(1);
    model.menu.extend(ALL.map(|node| Fault::Observe(1, node)));
    model.clients = vec![observer(3, LOCK), observer(1, LOCK)];
    model
}

/// The second client observed a node before the holder started, and cannot observe that node again
/// when it tries to acquire the lock.
fn stale(rule: Rule) -> RestartGuardModel {
    let mut model = unequal(rule);
    model.clients[0] = ClientSpec {
        ttl: 3,
        meets: vec![0, 1],
        aim: ClientGoal::Lock,
    };
    model.clients[1] = ClientSpec {
        ttl: 1,
        meets: vec![1, 2],
        aim: LOCK,
    };
    model.script.splice(
        0..0,
        [Step::Happens(Fault::Observe(1, 0)), Step::TimePasses],
    );
    model
}

/// The node restarts, is observed, and then restarts from an older snapshot.
fn rolled_back(rule: Rule) -> RestartGuardModel {
    let kept = restart(DataLoss::Nothing);
    let mut model = scenario(rule, &[Fault::Load(1)]);
    // The holder starts after the node's first restart.
    model.menu.extend([Fault::Save(1), kept]);
    let before = [Step::Happens(Fault::Save(1)), Step::Happens(kept)];
    model.script.splice(0..0, before);
    model
}

/// Both nodes that granted the lock restart. The holder renews its lease, and restores the key on
/// the nodes that have lost it.
fn healed(rule: Rule) -> RestartGuardModel {
    let lost = [0, 1].map(|node| Fault::Restart(node, DataLoss::All, Config::Weak));
    let mut model = RestartGuardModel {
        config: Config::Weak,
        renewals: Renewals::Yes,
        ..scenario(rule, &lost)
    };
    model.menu.truncate(lost.len());
    model
}

/// A server is replaced while the holder has an unseen node, and so has announced an incomplete
/// voter set.
fn partly_met(rule: Rule) -> RestartGuardModel {
    let mut model = scenario(rule, &[Fault::Swap(1, 3)]);
    model.founding = InitialHistory::InTurns;
    model.clients[0] = ClientSpec {
        ttl: 2,
        meets: vec![1, 2],
        aim: ClientGoal::Lock,
    };
    model.script = vec![Step::Start(0), Step::Execute(0, 1), Step::Execute(0, 2)];
    model
}

/// All servers are local and have no persistence, and all of them restart.
fn here(rule: Rule) -> RestartGuardModel {
    let restarts = ALL.map(|node| Fault::Restart(node, DataLoss::All, Config::Weak));
    RestartGuardModel {
        config: Config::Weak,
        are_here: true,
        ..scenario(rule, &restarts)
    }
}

/// All servers are local, and restart from snapshots that were taken before the lock was acquired.
fn here_loaded(rule: Rule) -> RestartGuardModel {
    let restarts = ALL.map(|node| Fault::Restart(node, DataLoss::Locks, Config::Weak));
    let mut model = here(rule);
    model.menu.splice(..restarts.len(), restarts);
    model
}

/// All servers are local, and are flushed before the next client starts. The flushes are part of
/// the setup, because no client could detect a flush between an observation and a grant.
fn flushed(rule: Rule) -> RestartGuardModel {
    let flushes = ALL.map(Fault::Flush);
    let mut model = RestartGuardModel {
        menu: flushes.into(),
        steps: 6,
        ..here(rule)
    };
    model.script.extend(flushes.map(Step::Happens));
    model.menu.extend(ALL.map(|node| Fault::Observe(1, node)));
    model
}

/// All servers are local, and another server takes over the address of one node.
fn here_swapped(rule: Rule) -> RestartGuardModel {
    RestartGuardModel {
        are_here: true,
        ..swapped(rule)
    }
}

/// All servers are local, and an unused server takes over the address of one node. The next client
/// cannot reach the node whose record would reveal the holder.
fn here_idle(rule: Rule) -> RestartGuardModel {
    let mut model = RestartGuardModel {
        are_here: true,
        ..scenario(rule, &[Fault::Swap(1, 3)])
    };
    model.founding = InitialHistory::BesideIdle;
    model.clients = [[1, 2], [0, 1]]
        .map(|meets| ClientSpec {
            ttl: 2,
            meets: meets.into(),
            aim: ClientGoal::Lock,
        })
        .into();
    model.menu.truncate(1);
    model.script = vec![Step::Start(0), Step::Execute(0, 1), Step::Execute(0, 2)];
    model
}

type Scenario = (&'static str, fn(Rule) -> RestartGuardModel);

const SCENARIOS: [Scenario; 17] = [
    ("restarts, a promotion", promoted),
    ("restarts, an old file is loaded", rolled_back),
    ("restarts, a wiped node restarts twice", wiped),
    ("restarts, a weak node becomes durable", weak),
    ("restarts, a replica attaches to a wiped node", attached),
    ("restarts, a declared node forgets", declared),
    ("restarts, another server at the address, and back", swapped),
    ("restarts, servers that take turns", in_turns),
    ("restarts, a holder that has not met all nodes", partly_met),
    ("restarts, clients with other TTLs", unequal),
    ("restarts, a client that cannot look again", stale),
    ("restarts, a holder renews and heals", healed),
    ("restarts, all servers of this machine", here),
    (
        "restarts, all servers of this machine load snapshots",
        here_loaded,
    ),
    ("restarts, all servers of this machine are flushed", flushed),
    (
        "restarts, another server at an address of this machine",
        here_swapped,
    ),
    (
        "restarts, an idle server at an address of this machine",
        here_idle,
    ),
];

#[test]
fn no_two_leases_overlap_whatever_nodes_forget() {
    for (name, model) in these(2, &SCENARIOS) {
        search(name, &model(Rule::Shipped), &[ONE_HOLDER], models::ALL);
    }
}

#[test]
fn each_rule_is_needed() {
    if BOUNDS == Bounds::Full {
        // In this scenario, other rules compensate for the omitted rule.
        let wiped = wiped(Rule::ServerNotNoticed);
        search(
            "restarts, wiped, and no lists",
            &wiped,
            &[ONE_HOLDER],
            models::ALL,
        );
    }
    let models = [
        promoted(Rule::PromotionIgnored),
        promoted(Rule::TooShort),
        weak(Rule::DurabilityNotNoted),
        swapped(Rule::ServerNotNoticed),
        declared(Rule::DeclarationKept),
        rolled_back(Rule::RollbackNotNoticed),
        wiped(Rule::MadeRecordBelieved),
        unequal(Rule::OwnTtlAlone),
        stale(Rule::TtlNotReadAgain),
        here(Rule::YoungBelieved),
        here_loaded(Rule::YoungBelieved),
        flushed(Rule::FlushedBelieved),
    ];
    for model in these(1, &models) {
        let name = format!("restarts, {:?}", model.rule);
        find(&name, model.clone(), &[ONE_HOLDER]);
    }
}
