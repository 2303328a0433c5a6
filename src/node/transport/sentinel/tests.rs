use std::assert_matches;
use std::time::Duration;

use super::*;

fn report(host: &str, epoch: u64, voters: usize) -> MasterReport {
    MasterReport {
        master: Server::from_address(host.into(), 6379),
        epoch,
        voters,
        members: Vec::new(),
        run_id: None,
    }
}

fn ask(answers: impl IntoIterator<Item = Option<MasterReport>>) -> Result<String, String> {
    let silent = NodeFailure::NoAnswer {
        after: Duration::from_millis(500),
    };
    let answer = |(number, report): (usize, Option<MasterReport>)| {
        (
            Server::from_address(format!("s{number}"), 26379),
            report.ok_or_else(|| silent.clone()),
        )
    };
    let answers: Vec<_> = answers.into_iter().enumerate().map(answer).collect();
    let listed = answers.iter().map(|(voter, _)| voter.clone()).collect();
    let outcome = Sentinels::new("locks".into(), listed).conclude(answers);
    outcome
        .master
        .map(|master| master.host)
        .map_err(|failure| failure.to_string())
}

#[test]
fn a_majority_of_all_sentinels_has_to_name_the_latest_master() {
    let of_3 = |host, epoch| Some(report(host, epoch, 3));
    let of_5 = |host, epoch| Some(report(host, epoch, 5));
    let table = [
        (
            "all agree",
            vec![of_3("a", 1), of_3("a", 1), of_3("a", 1)],
            Ok("a"),
        ),
        (
            "one is silent",
            vec![None, of_3("a", 1), of_3("a", 1)],
            Ok("a"),
        ),
        (
            "two are silent",
            vec![None, of_3("a", 1), None],
            Err("1 of 3 know the service \"locks\", but 2 are needed"),
        ),
        (
            "one has missed the failover",
            vec![of_3("b", 2), of_3("a", 1), of_3("b", 2)],
            Ok("b"),
        ),
        (
            "one alone has failed over",
            vec![of_3("a", 1), of_3("a", 1), of_3("b", 2)],
            Err("the sentinels disagree"),
        ),
        (
            "two have lost their files",
            vec![of_3("b", 2), of_3("a", 0), of_3("a", 0)],
            Err("the sentinels disagree"),
        ),
        (
            "one epoch, two masters",
            vec![of_3("a", 2), of_3("b", 2), None],
            Err("the sentinels disagree"),
        ),
        (
            "one epoch, a majority",
            vec![of_3("a", 2), of_3("a", 2), of_3("b", 2)],
            Ok("a"),
        ),
        (
            "the same, in another order",
            vec![of_3("b", 2), of_3("a", 2), of_3("a", 2)],
            Ok("a"),
        ),
        ("a single sentinel", vec![Some(report("a", 0, 1))], Ok("a")),
        (
            "the URL names one",
            vec![of_3("a", 1)],
            Err("the URL lists only 1 of 3 sentinels; list all"),
        ),
        (
            "the URL names a majority",
            vec![of_3("a", 1), of_3("a", 1)],
            Ok("a"),
        ),
        (
            "one of them is silent",
            vec![of_3("a", 1), None],
            Err("the URL lists only 2 of 3 sentinels"),
        ),
        (
            "one has met more",
            vec![of_3("a", 1), of_5("a", 1)],
            Err("the URL lists only 2 of 5 sentinels"),
        ),
        (
            "half",
            vec![of_3("a", 1), of_3("a", 1), None, None],
            Err("2 of 4 know the service \"locks\", but 3 are needed"),
        ),
    ];
    for (case, answers, expected) in table {
        match (ask(answers), expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{case}"),
            (Err(error), Err(part)) => assert!(error.contains(part), "{case}: {error}"),
            (found, expected) => panic!("{case}: {found:?} instead of {expected:?}"),
        }
    }
}

/// Whatever three sentinels name, after failovers with a majority or without one, and whichever of
/// them each client reaches.
#[test]
fn two_clients_never_find_different_masters() {
    let known =
        [("a", 1), ("a", 2), ("b", 1), ("b", 2)].map(|(host, epoch)| report(host, epoch, 3));
    for state in 0..known.len().pow(3) {
        let sentinels = [state % 4, state / 4 % 4, state / 16].map(|known_by| &known[known_by]);
        let heard = |client: usize, sentinel: usize| (client >> sentinel) & 1 == 1;
        let answers = |client| (0..3).map(move |s| heard(client, s).then(|| sentinels[s].clone()));
        let mut found: Vec<_> = (0..8)
            .filter_map(|client| ask(answers(client)).ok())
            .collect();
        found.dedup();
        assert!(found.len() <= 1, "{sentinels:?}: {found:?}");
    }
}

#[test]
fn sentinel_reply_during_a_promotion_names_the_old_master() {
    let parse = |changed: &[(&str, &str)]| {
        let fields = [
            ("ip", "a"),
            ("port", "6379"),
            ("config-epoch", "2"),
            ("num-other-sentinels", "2"),
        ];
        let fields = fields
            .iter()
            .chain(changed)
            .flat_map(|(name, value)| [name, value]);
        let text = |text: &&str| Value::BulkString((*text).into());
        super::parse(&Value::Array(fields.map(text).collect()))
    };
    assert_eq!(parse(&[]), Ok(MasterReply::Master(report("a", 2, 3))));
    for state in STATES_BEFORE_PROMOTION {
        assert_eq!(
            parse(&[("failover-state", state)]),
            Ok(MasterReply::Master(report("a", 2, 3))),
            "{state}"
        );
    }
    for state in [
        "reconf_slaves",
        "update_config",
        "a state of later versions",
    ] {
        assert_eq!(
            parse(&[("failover-state", state)]),
            Ok(MasterReply::OldMaster(report("a", 2, 3))),
            "{state}"
        );
    }
    for wrong in [
        ("ip", ""),
        ("port", "65536"),
        ("config-epoch", "-1"),
        ("num-other-sentinels", ""),
    ] {
        assert_matches!(
            parse(&[wrong]),
            Err(NodeFailure::Unexpected { .. }),
            "{wrong:?}"
        );
    }
}
