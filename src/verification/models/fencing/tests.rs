//! The scenarios in which the fencing model is checked.

use super::super::{ALL, BOUNDS, Bounds, find, search, these};
use super::{
    FencingModel, IN_ORDER, Interleaving, Keys, ROUNDS_MAX, Removal, RemovalTiming,
    RequiredQuorums, Rule, StartOrder, UNIQUE,
};

fn fencing(rule: Rule, walls: &[u8]) -> FencingModel {
    FencingModel {
        rule,
        walls: walls.to_vec(),
        starts: StartOrder::AnyOrder,
        scores: these(2, &[[0, 0, 0], [0, 1, 2], [0, 0, 2]]).to_vec(),
        losses: 0,
        rounds: if BOUNDS == Bounds::Quick {
            1
        } else {
            ROUNDS_MAX
        },
        commands: Interleaving::Apart,
        removal: Removal::Never,
        removed: RemovalTiming::Always,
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
    let model = FencingModel {
        scores: vec![[0, 0, 1]],
        rounds: 1,
        ..fencing(Rule::Shipped, &[1, 2, 1])
    };
    let rules = [UNIQUE, IN_ORDER];
    search("fencing, three attempts", &model, &rules, 20_000_000);
    let together = FencingModel {
        rounds: 0,
        commands: Interleaving::Together,
        ..model
    };
    let name = "fencing, three attempts, SET and ZADD as one, no second round";
    search(name, &together, &rules, ALL);
}

/// If a node loses its scores, concurrent attempts may get the same token. Sequential attempts
/// still get increasing tokens, as long as their wall clock readings increase.
#[test]
fn nodes_that_forget_while_clocks_agree() {
    for losses in [1, 2] {
        let name = format!("fencing, nodes forget {losses} times, clocks grow");
        let model = FencingModel {
            losses,
            starts: StartOrder::InOrder,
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
    let forgetful = FencingModel {
        losses: 1,
        ..fencing(Rule::Shipped, &[1, 1])
    };
    let models = [
        fencing(Rule::RaiseAcceptsEqual, &[1, 1]),
        fencing(Rule::StaleGrantCounts, &[1, 1]),
        fencing(Rule::CounterPerNode, &[1, 1]),
        // A node loses its data, and both attempts read the same wall clock time.
        forgetful,
    ];
    for model in these(1, &models) {
        let name = format!("fencing, {:?}", model.rule);
        find(&name, model.clone(), &[UNIQUE, IN_ORDER]);
    }
}

/// A model in which nodes may remove their scores at any moment.
fn removing(removal: Removal, walls: &[u8]) -> FencingModel {
    FencingModel {
        removal,
        scores: vec![[0; 3]],
        rounds: 1,
        ..fencing(Rule::Shipped, walls)
    }
}

#[test]
fn tokens_grow_although_scores_are_removed_and_clocks_go_back() {
    for (walls, rounds, commands) in [
        (&[3, 1][..], 1, Interleaving::Apart),
        (&[1, 1], 0, Interleaving::Apart),
        (&[3, 2, 1], 0, Interleaving::Together),
    ] {
        let name = format!("fencing, scores are removed, {walls:?}, {rounds} rounds");
        let model = FencingModel {
            rounds,
            commands,
            ..removing(Removal::Floor, walls)
        };
        search(&name, &model, &[UNIQUE, IN_ORDER], 10_000_000);
    }
}

/// Unlike exclusive locks, the permits of a semaphore are held concurrently.
#[test]
fn tokens_of_permits_grow_although_scores_are_removed() {
    let permits = FencingModel {
        keys: Keys::Permits,
        ..removing(Removal::Floor, &[3, 1])
    };
    let name = "fencing, scores are removed, permits";
    search(name, &permits, &[UNIQUE, IN_ORDER], ALL);
}

/// During a membership change, a client with both node lists competes with a client that has only
/// one of them.
#[test]
fn tokens_grow_on_two_lists_of_nodes_although_scores_are_removed() {
    for lists in [
        [RequiredQuorums::First, RequiredQuorums::OfBothLists],
        [RequiredQuorums::OfBothLists, RequiredQuorums::First],
        [RequiredQuorums::OfBothLists, RequiredQuorums::All],
        [RequiredQuorums::All, RequiredQuorums::OfBothLists],
    ] {
        let name = format!("fencing, scores are removed, {lists:?}");
        let model = FencingModel {
            lists: lists.to_vec(),
            ..removing(Removal::Floor, &[3, 1])
        };
        search(&name, &model, &[UNIQUE, IN_ORDER], 10_000_000);
    }
}

/// If clocks go back, tokens can be out of order without the floor, and also if just one client
/// ignores it (version 0.1.3 or earlier). With correct clocks no floor is needed, because nodes
/// remove only scores that are older than every unfinished attempt.
#[test]
fn only_the_floor_keeps_the_order_where_clocks_go_back() {
    let beside_floorless = FencingModel {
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
        let right = FencingModel {
            removed: RemovalTiming::Old,
            walls: vec![2, 4],
            starts: StartOrder::InOrder,
            ..model
        };
        let name = format!("fencing, {name}, clocks are right");
        search(&name, &right, &[UNIQUE, IN_ORDER], ALL);
    }
}
