//! Tests of the checker with tables of histories.

use super::*;

/// An exclusive section of `r`, requested and acquired at `from` and ended at `to`.
fn held(client: &str, from: u64, to: u64, token: u64) -> Section {
    Section {
        client: client.to_owned(),
        resource: "r".to_owned(),
        sharing: Sharing::Exclusive,
        requested_at: from,
        acquired_at: from,
        deadline: from + 1_000,
        ended_at: Some(to),
        fencing_token: Some(token),
    }
}

fn requested(requested_at: u64, section: Section) -> Section {
    Section {
        requested_at,
        ..section
    }
}

/// The violations of a history, each as its kind and its clients.
fn judge(sections: &[Section]) -> String {
    summarize(check(sections).violations())
}

fn summarize(violations: &[Violation]) -> String {
    let violations: Vec<_> = violations.iter().map(short).collect();
    violations.join(", ")
}

fn short(violation: &Violation) -> String {
    if let Violation::TokenNotGrown { order, .. } = violation {
        return format!("{order:?} {}", violation.clients().join(" "));
    }
    if let Violation::KeyLeft { key } = violation {
        return format!("KeyLeft {} {}", key.node, key.resource);
    }
    let kind = format!("{violation:?}");
    let (kind, _) = kind.split_once(' ').unwrap();
    format!("{kind} {}", violation.clients().join(" "))
}

#[test]
fn more_concurrent_holders_than_permits_are_reported_as_a_violation() {
    let three = [
        held("a", 10, 20, 1),
        held("b", 15, 30, 2),
        held("c", 20, 40, 3),
    ];
    let judge =
        |sections: &[Section], permits| summarize(check_permits(sections, permits).violations());
    assert_eq!(judge(&three, 2), "");
    assert_eq!(judge(&three, 1), "TooMany a b, TooMany b c");
    let fourth = [&three[..], &[held("d", 29, 31, 4)]].concat();
    assert_eq!(judge(&fourth, 2), "TooMany b c d");
    let elsewhere = Section {
        resource: "other".to_owned(),
        ..held("d", 29, 31, 4)
    };
    let expired_on_arrival = Section {
        deadline: 29,
        ..held("d", 29, 31, 4)
    };
    for harmless in [elsewhere, expired_on_arrival] {
        let four = [&three[..], &[harmless]].concat();
        assert_eq!(judge(&four, 2), "");
    }
    let misrecorded = requested(11, held("a", 10, 20, 1));
    assert_eq!(judge(&[misrecorded], 2), "Misrecorded a");
}

#[test]
fn times_in_an_impossible_order_are_reported() {
    assert_eq!(judge(&[held("a", 10, 9, 1)]), "Misrecorded a");
    assert_eq!(
        judge(&[requested(11, held("a", 10, 20, 1))]),
        "Misrecorded a"
    );
}

#[test]
fn each_kind_of_disorder_is_reported() {
    let sections = [
        held("a", 10, 40, 5),
        held("b", 20, 40, 4),
        requested(5, held("c", 50, 60, 3)),
    ];
    assert_eq!(judge(&sections), "Overlap a b, Requested a b, Ended a c");
}

#[test]
fn the_number_of_reported_overlaps_is_capped() {
    let sections: Vec<_> = (0..1_000)
        .map(|client| held(&client.to_string(), 10 + client, 5_000, client))
        .collect();
    let verdict = check(&sections);
    assert_eq!(verdict.violations().len(), OVERLAP_LIMIT);
    let text = verdict.to_string();
    assert!(
        text.starts_with("10000 violations in 1000 sections:") && text.ends_with("- and 9980 more"),
        "{text}"
    );
}

#[test]
fn a_waiter_is_reported_as_stuck_if_no_client_acquires_within_the_bound() {
    const HEALED: u64 = 100;
    const BOUND: u64 = 50;
    let waiter = |requested_at, left_at| Waiter {
        client: "w".to_owned(),
        resource: "r".to_owned(),
        requested_at,
        left_at,
    };
    for (name, sections, waiters, expected) in [
        ("nobody waits", vec![], vec![], ""),
        ("nobody wins", vec![], vec![waiter(10, 151)], "Stuck w"),
        ("it left in time", vec![], vec![waiter(10, 150)], ""),
        ("it came late", vec![], vec![waiter(130, 180)], ""),
        (
            "it came late and waited",
            vec![],
            vec![waiter(130, 181)],
            "Stuck w",
        ),
        (
            "another one won",
            vec![held("a", 150, 160, 1)],
            vec![waiter(10, 200)],
            "",
        ),
        (
            "another one won too late",
            vec![held("a", 151, 160, 1)],
            vec![waiter(10, 200)],
            "Stuck w",
        ),
        (
            "it won too late itself",
            vec![requested(10, held("a", 151, 160, 1))],
            vec![],
            "Stuck a",
        ),
    ] {
        let verdict = check_progress(&sections, &waiters, HEALED, BOUND);
        assert_eq!(summarize(verdict.violations()), expected, "{name}");
    }
}

#[test]
fn a_leftover_key_is_a_violation_unless_its_holder_crashed() {
    let left = |resource: &str| LeftKey {
        node: "n1".to_owned(),
        resource: resource.to_owned(),
    };
    let crashed = Section {
        resource: "crashed".to_owned(),
        ended_at: None,
        ..held("b", 10, 0, 1)
    };
    let sections = [held("a", 10, 20, 1), crashed];
    let verdict = check_left_keys(&sections, &[left("r"), left("crashed"), left("never won")]);
    assert_eq!(
        summarize(verdict.violations()),
        "KeyLeft n1 r, KeyLeft n1 never won"
    );
}

#[test]
fn verdict_text_gives_the_violation_count_and_describes_each_violation() {
    let overlap = check(&[
        held("a", 1_000_000_000, 3_500_000_000, 7),
        held("b", 1_000_000_500, 2_000_000_000, 8),
    ]);
    assert_eq!(
        overlap.to_string(),
        "1 violation in 2 sections:\n\
         - a and b both held r for 0.000000500 s: a from 1.000000000 s to 1.000001000 s with token 7; \
         b from 1.000000500 s to 1.000001500 s with token 8"
    );
    assert_eq!(
        check(&[held("a", 1, 2, 1)]).to_string(),
        "no violation in 1 section"
    );
    let both = check(&[]).and(check_left_keys(
        &[],
        &[LeftKey {
            node: "n1".into(),
            resource: "r".into(),
        }],
    ));
    assert!(
        both.to_string().contains("the key r is still on node n1"),
        "{both}"
    );
}

#[test]
fn violations_during_a_breached_assumption_are_excused() {
    let breach = |from, until| Breach {
        assumption: Assumption::Clocks,
        from,
        until,
    };
    // From 20 to 30, b holds while a still holds, with a larger token. c has a smaller token than
    // b.
    let sections = [
        held("a", 10, 30, 1),
        held("b", 20, 40, 5),
        held("c", 50, 60, 4),
    ];
    for (name, breaches, left, excused) in [
        ("none", vec![], "Overlap a b, Requested b c", ""),
        (
            "before it",
            vec![breach(0, 19)],
            "Overlap a b, Requested b c",
            "",
        ),
        (
            "during it",
            vec![breach(15, 25)],
            "Requested b c",
            "Overlap a b",
        ),
        (
            "after it",
            vec![breach(31, 90)],
            "Overlap a b, Requested b c",
            "",
        ),
    ] {
        let verdict = check(&sections).excusing(&breaches);
        assert_eq!(summarize(verdict.violations()), left, "{name}");
        assert_eq!(summarize(verdict.excused()), excused, "{name}");
    }
    // Only nodes that forget their scores give a token twice.
    let twice = check(&[held("a", 10, 12, 1), held("b", 20, 22, 1)]);
    assert_eq!(twice.clone().excusing(&[breach(0, 90)]).excused().len(), 0);
    let forgot = Breach {
        assumption: Assumption::Memory,
        from: 0,
        until: 90,
    };
    assert_eq!(twice.excusing(&[forgot]).excused().len(), 1);
}

#[test]
fn a_late_loss_notice_or_a_lease_that_becomes_valid_again_is_a_violation() {
    let loss = |told_at, valid_again_at| LossNotice {
        client: "a".to_owned(),
        resource: "r".to_owned(),
        deadline: 100,
        told_at,
        valid_again_at,
    };
    let stood = |client: &str, from, until| Standstill {
        client: client.to_owned(),
        from,
        until,
    };
    for (name, loss, standstills, expected) in [
        ("early", loss(90, None), vec![], ""),
        ("in time", loss(110, None), vec![], ""),
        ("late", loss(111, None), vec![], "LossLate a"),
        (
            "paused over its deadline",
            loss(160, None),
            vec![stood("a", 50, 150)],
            "",
        ),
        (
            "paused when it was due",
            loss(160, None),
            vec![stood("a", 105, 150)],
            "",
        ),
        (
            "late after its pause",
            loss(161, None),
            vec![stood("a", 50, 150)],
            "LossLate a",
        ),
        (
            "another one paused",
            loss(160, None),
            vec![stood("b", 50, 150)],
            "LossLate a",
        ),
        ("held again", loss(100, Some(101)), vec![], "Revived a"),
    ] {
        let verdict = check_losses(&[loss], &standstills, 10);
        assert_eq!(summarize(verdict.violations()), expected, "{name}");
    }
}

#[test]
fn an_accepted_write_with_a_smaller_fencing_token_is_reported_as_stale() {
    let write = |client: &str, resource: &str, fencing_token, answer| Write {
        client: client.to_owned(),
        resource: resource.to_owned(),
        fencing_token,
        at: 0,
        answer,
    };
    let writes = [
        write("a", "r", 5, Answer::Accepted),
        write("b", "r", 4, Answer::Refused),
        write("c", "s", 3, Answer::Accepted),
        write("d", "r", 5, Answer::Accepted),
        write("e", "r", 4, Answer::Accepted),
        write("f", "r", 6, Answer::Accepted),
    ];
    let verdict = check_writes(&writes);
    assert_eq!(summarize(verdict.violations()), "StaleWrite d e");
}
