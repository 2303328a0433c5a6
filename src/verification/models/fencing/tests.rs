//! The searches of this model.

use super::super::{ALL, BOUNDS, Bounds, find, search, these};
use super::{
    Commands, Fencing, IN_ORDER, Keys, Nodes, ROUNDS_MAX, Removal, Removed, Rule, Starts, UNIQUE,
};

fn fencing(rule: Rule, walls: &[u8]) -> Fencing {
    Fencing {
        rule,
        walls: walls.to_vec(),
        starts: Starts::AnyOrder,
        scores: these(2, &[[0, 0, 0], [0, 1, 2], [0, 0, 2]]).to_vec(),
        losses: 0,
        rounds: if BOUNDS == Bounds::Quick {
            1
        } else {
            ROUNDS_MAX
        },
        commands: Commands::Apart,
        removal: Removal::Never,
        removed: Removed::Always,
        floorless: 0,
        keys: Keys::One,
        lists: Vec::new(),
    }
}

#[test]
fn two_attempts_whatever_they_propose() {
    for walls in [[1, 1], [1, 3], [3, 1]] {
        let name = format!("fencing, two attempts that propose {walls:?}");
        let model = fencing(Rule::Shipped, &walls);
        search(&name, &model, &[UNIQUE, IN_ORDER], ALL);
    }
}

#[test]
fn three_attempts() {
    let model = Fencing {
        scores: vec![[0, 0, 1]],
        rounds: 1,
        ..fencing(Rule::Shipped, &[1, 2, 1])
    };
    let rules = [UNIQUE, IN_ORDER];
    search("fencing, three attempts", &model, &rules, 20_000_000);
    let together = Fencing {
        rounds: 0,
        commands: Commands::Together,
        ..model
    };
    let name = "fencing, three attempts, SET and ZADD as one, no second round";
    search(name, &together, &rules, ALL);
}

/// If a node loses its scores, attempts that overlap may get the same token. Attempts that do not overlap
/// still get growing tokens while their clocks grow.
#[test]
fn nodes_that_forget_while_clocks_agree() {
    for losses in [1, 2] {
        let name = format!("fencing, nodes forget {losses} times, clocks grow");
        let model = Fencing {
            losses,
            starts: Starts::InOrder,
            rounds: 1,
            ..fencing(Rule::Shipped, &[4, 6])
        };
        search(&name, &model, &[IN_ORDER], ALL);
        if BOUNDS == Bounds::Full {
            find(&name, model, &[UNIQUE]);
        }
    }
}

#[test]
fn wrong_rules_are_found_wrong() {
    let forgetful = Fencing {
        losses: 1,
        ..fencing(Rule::Shipped, &[1, 1])
    };
    let models = [
        fencing(Rule::RaiseAcceptsEqual, &[1, 1]),
        fencing(Rule::StaleGrantCounts, &[1, 1]),
        fencing(Rule::CounterPerNode, &[1, 1]),
        // A node forgets, and clocks are equal.
        forgetful,
    ];
    for model in these(1, &models) {
        let name = format!("fencing, {:?}", model.rule);
        find(&name, model.clone(), &[UNIQUE, IN_ORDER]);
    }
}

/// Nodes remove scores at any moment.
fn removing(removal: Removal, walls: &[u8]) -> Fencing {
    Fencing {
        removal,
        scores: vec![[0; 3]],
        rounds: 1,
        ..fencing(Rule::Shipped, walls)
    }
}

#[test]
fn tokens_grow_although_scores_are_removed_and_clocks_go_back() {
    for (walls, rounds, commands) in [
        (&[3, 1][..], 1, Commands::Apart),
        (&[1, 1], 0, Commands::Apart),
        (&[3, 2, 1], 0, Commands::Together),
    ] {
        let name = format!("fencing, scores are removed, {walls:?}, {rounds} rounds");
        let model = Fencing {
            rounds,
            commands,
            ..removing(Removal::Floor, walls)
        };
        search(&name, &model, &[UNIQUE, IN_ORDER], 10_000_000);
    }
}

/// Permits of one semaphore are held side by side.
#[test]
fn tokens_of_permits_grow_although_scores_are_removed() {
    let permits = Fencing {
        keys: Keys::Permits,
        ..removing(Removal::Floor, &[3, 1])
    };
    let name = "fencing, scores are removed, permits";
    search(name, &permits, &[UNIQUE, IN_ORDER], ALL);
}

/// While the list of nodes changes, clients of both lists meet those of either.
#[test]
fn tokens_grow_on_two_lists_of_nodes_although_scores_are_removed() {
    for lists in [
        [Nodes::First, Nodes::OfBothLists],
        [Nodes::OfBothLists, Nodes::First],
        [Nodes::OfBothLists, Nodes::All],
        [Nodes::All, Nodes::OfBothLists],
    ] {
        let name = format!("fencing, scores are removed, {lists:?}");
        let model = Fencing {
            lists: lists.to_vec(),
            ..removing(Removal::Floor, &[3, 1])
        };
        search(&name, &model, &[UNIQUE, IN_ORDER], 10_000_000);
    }
}

/// Also where one of the clients is of 0.1.3 or before. While clocks are right, only scores go that are older than
/// every attempt, and then no floor is needed.
#[test]
fn only_the_floor_keeps_the_order_where_clocks_go_back() {
    let beside_floorless = Fencing {
        floorless: 0b10,
        ..removing(Removal::Floor, &[3, 1])
    };
    let models = [
        ("no floor", removing(Removal::Nothing, &[3, 1])),
        (
            "floor read first",
            removing(Removal::FloorReadBefore, &[3, 1]),
        ),
        ("a client without it", beside_floorless),
    ];
    for (name, model) in models {
        find(&format!("fencing, {name}"), model.clone(), &[IN_ORDER]);
        let right = Fencing {
            removed: Removed::Old,
            walls: vec![2, 4],
            starts: Starts::InOrder,
            ..model
        };
        let name = format!("fencing, {name}, clocks are right");
        search(&name, &right, &[UNIQUE, IN_ORDER], ALL);
    }
}
