//! The scenarios in which the fencing model is checked.

use super::super::{
    BOUNDS, Bounds, NO_STATE_LIMIT, assert_finds_counterexample, assert_no_counterexample,
    cases_for_this_build,
};
use super::{
    FencingModel, IN_ORDER, Interleaving, Keys, ROUNDS_MAX, RemovalTiming, RequiredQuorums, Rule,
    ScoreRemoval, StartOrder, UNIQUE,
};

fn base_model(rule: Rule, walls: &[u8]) -> FencingModel {
    FencingModel {
        rule,
        wall_clocks: walls.to_vec(),
        start_order: StartOrder::AnyOrder,
        initial_scores: cases_for_this_build(2, &[[0, 0, 0], [0, 1, 2], [0, 0, 2]]).to_vec(),
        losses: 0,
        rounds: if BOUNDS == Bounds::Quick {
            1
        } else {
            ROUNDS_MAX
        },
        interleaving: Interleaving::SeparateSteps,
        removal: ScoreRemoval::Never,
        removal_timing: RemovalTiming::AnyTime,
        floorless: 0,
        keys: Keys::One,
        required_quorums: Vec::new(),
    }
}

#[test]
fn two_attempts_get_ordered_tokens_for_any_proposals() {
    for walls in [[1, 1], [1, 3], [3, 1]] {
        let name = format!("fencing, two attempts that propose {walls:?}");
        let model = base_model(Rule::Shipped, &walls);
        assert_no_counterexample(&name, &model, &[UNIQUE, IN_ORDER], NO_STATE_LIMIT);
    }
}

#[test]
fn three_attempts_get_ordered_tokens() {
    let model = FencingModel {
        initial_scores: vec![[0, 0, 1]],
        rounds: 1,
        ..base_model(Rule::Shipped, &[1, 2, 1])
    };
    let rules = [UNIQUE, IN_ORDER];
    assert_no_counterexample("fencing, three attempts", &model, &rules, 20_000_000);
    let together = FencingModel {
        rounds: 0,
        interleaving: Interleaving::Atomic,
        ..model
    };
    let name = "fencing, three attempts, SET and ZADD as one, no second round";
    assert_no_counterexample(name, &together, &rules, NO_STATE_LIMIT);
}

/// If a node loses its scores, concurrent attempts may get the same token. Sequential attempts
/// still get increasing tokens, as long as their wall clock readings increase.
#[test]
fn tokens_grow_despite_state_loss_while_clocks_agree() {
    for losses in [1, 2] {
        let name = format!("fencing, nodes forget {losses} times, clocks grow");
        let model = FencingModel {
            losses,
            start_order: StartOrder::InOrder,
            rounds: 1,
            ..base_model(Rule::Shipped, &[4, 6])
        };
        assert_no_counterexample(&name, &model, &[IN_ORDER], NO_STATE_LIMIT);
        if BOUNDS == Bounds::Full {
            assert_finds_counterexample(&name, model, &[UNIQUE]);
        }
    }
}

#[test]
fn incorrect_rules_or_state_loss_with_equal_clocks_yield_duplicate_or_unordered_tokens() {
    let forgetful = FencingModel {
        losses: 1,
        ..base_model(Rule::Shipped, &[1, 1])
    };
    let models = [
        base_model(Rule::RaiseAcceptsEqual, &[1, 1]),
        base_model(Rule::StaleGrantCounts, &[1, 1]),
        base_model(Rule::CounterPerNode, &[1, 1]),
        // A node loses its data, and both attempts read the same wall clock time.
        forgetful,
    ];
    for model in cases_for_this_build(1, &models) {
        let name = format!("fencing, {:?}", model.rule);
        assert_finds_counterexample(&name, model.clone(), &[UNIQUE, IN_ORDER]);
    }
}

/// A model in which nodes may remove their scores at any moment.
fn model_with_score_removal(removal: ScoreRemoval, walls: &[u8]) -> FencingModel {
    FencingModel {
        removal,
        initial_scores: vec![[0; 3]],
        rounds: 1,
        ..base_model(Rule::Shipped, walls)
    }
}

#[test]
fn tokens_grow_although_scores_are_removed_and_clocks_go_back() {
    for (walls, rounds, commands) in [
        (&[3, 1][..], 1, Interleaving::SeparateSteps),
        (&[1, 1], 0, Interleaving::SeparateSteps),
        (&[3, 2, 1], 0, Interleaving::Atomic),
    ] {
        let name = format!("fencing, scores are removed, {walls:?}, {rounds} rounds");
        let model = FencingModel {
            rounds,
            interleaving: commands,
            ..model_with_score_removal(ScoreRemoval::WithFloor, walls)
        };
        assert_no_counterexample(&name, &model, &[UNIQUE, IN_ORDER], 10_000_000);
    }
}

/// Unlike exclusive locks, the permits of a semaphore are held concurrently.
#[test]
fn tokens_of_permits_grow_although_scores_are_removed() {
    let permits = FencingModel {
        keys: Keys::Permits,
        ..model_with_score_removal(ScoreRemoval::WithFloor, &[3, 1])
    };
    let name = "fencing, scores are removed, permits";
    assert_no_counterexample(name, &permits, &[UNIQUE, IN_ORDER], NO_STATE_LIMIT);
}

/// During a membership change, a client with both node lists competes with a client that has only
/// one of them.
#[test]
fn tokens_grow_on_two_lists_of_nodes_although_scores_are_removed() {
    for lists in [
        [RequiredQuorums::CurrentList, RequiredQuorums::BothLists],
        [RequiredQuorums::BothLists, RequiredQuorums::CurrentList],
        [RequiredQuorums::BothLists, RequiredQuorums::NextList],
        [RequiredQuorums::NextList, RequiredQuorums::BothLists],
    ] {
        let name = format!("fencing, scores are removed, {lists:?}");
        let model = FencingModel {
            required_quorums: lists.to_vec(),
            ..model_with_score_removal(ScoreRemoval::WithFloor, &[3, 1])
        };
        assert_no_counterexample(&name, &model, &[UNIQUE, IN_ORDER], 10_000_000);
    }
}

/// If clocks go back, tokens can be out of order without the floor, and also if just one client
/// ignores it (version 0.1.3 or earlier). With correct clocks no floor is needed, because nodes
/// remove only scores that are older than every unfinished attempt.
#[test]
fn score_removal_without_a_correct_floor_misorders_tokens_if_clocks_go_back() {
    let beside_floorless = FencingModel {
        floorless: 0b10,
        ..model_with_score_removal(ScoreRemoval::WithFloor, &[3, 1])
    };
    let models = [
        (
            "no floor",
            model_with_score_removal(ScoreRemoval::WithoutFloor, &[3, 1]),
        ),
        (
            "floor read first",
            model_with_score_removal(ScoreRemoval::FloorReadBefore, &[3, 1]),
        ),
        ("a client without it", beside_floorless),
    ];
    for (name, model) in models {
        assert_finds_counterexample(&format!("fencing, {name}"), model.clone(), &[IN_ORDER]);
        let right = FencingModel {
            removal_timing: RemovalTiming::OnlyOldScores,
            wall_clocks: vec![2, 4],
            start_order: StartOrder::InOrder,
            ..model
        };
        let name = format!("fencing, {name}, clocks are right");
        assert_no_counterexample(&name, &right, &[UNIQUE, IN_ORDER], NO_STATE_LIMIT);
    }
}
