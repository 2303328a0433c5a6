//! Sorted set commands.

use crate::errors::{NOT_A_FLOAT, NOT_AN_INTEGER, WRONG_TYPE, error_reply, not_simulated};
use crate::keyspace::{Entry, Value};
use crate::sorted_set::{ScoreRange, SortedSet, parse_score};
use crate::state::{CommandCall, State};
use redlock_resp::{Reply, number};

pub(super) fn zadd(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let is_option = |word: &String| ["xx", "gt", "ch"].contains(&word.as_str());
    let words = (2..call.arguments.len()).map(|index| call.lowercase_argument(index));
    let options: Vec<String> = words.take_while(is_option).collect();
    let has = |option: &str| options.iter().any(|given| given == option);
    let mut scores = Vec::new();
    for [score, member] in call.arguments[2 + options.len()..].as_chunks().0 {
        let Some(score) = parse_score(score) else {
            return error_reply(NOT_A_FLOAT);
        };
        scores.push((score, member));
    }
    modify_sorted_set(state, call, |set| {
        let mut count = 0;
        for (score, member) in scores {
            let old = set.score(member);
            let is_unchanged = match old {
                None => has("xx"),
                Some(old) => old == score || has("gt") && score < old,
            };
            if !is_unchanged {
                count += usize::from(old.is_none() || has("ch"));
                set.insert(member, score);
            }
        }
        count
    })
}

pub(super) fn zrem(state: &mut State, call: &CommandCall<'_>) -> Reply {
    modify_sorted_set(state, call, |set| {
        let members = call.arguments[2..].iter();
        members.filter(|member| set.remove(member)).count()
    })
}

pub(super) fn zremrangebyscore(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let Some(range) = parse_score_range(call) else {
        return error_reply(NOT_A_FLOAT);
    };
    modify_sorted_set(state, call, |set| {
        let within: Vec<_> = set.members_in_range(range).collect();
        within
            .iter()
            .filter(|(member, _)| set.remove(member))
            .count()
    })
}

pub(super) fn zscore(state: &mut State, call: &CommandCall<'_>) -> Reply {
    read_sorted_set(state, call, |set| {
        set.score(call.argument(2)).map_or(Reply::Nil, score_reply)
    })
}

pub(super) fn zrevrange(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let ends = [2, 3].map(|index| number(call.argument(index)));
    let [Some(start), Some(stop)] = ends else {
        return error_reply(NOT_AN_INTEGER);
    };
    let has_scores = call.lowercase_argument(4) == "withscores";
    read_sorted_set(state, call, |set| {
        let length = i64::try_from(set.len()).unwrap_or(i64::MAX);
        let from_end = |index: i64| if index < 0 { index + length } else { index };
        let start = from_end(start).max(0);
        let count = usize::try_from(from_end(stop) - start + 1).unwrap_or(0);
        let skipped = usize::try_from(start).unwrap_or(0);
        members_reply(set.iter().rev().skip(skipped).take(count), has_scores)
    })
}

pub(super) fn zrangebyscore(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let mut has_scores = false;
    let mut offset = 0;
    let mut limit = usize::MAX;
    let mut index = 4;
    while index < call.arguments.len() {
        match call.lowercase_argument(index).as_str() {
            "withscores" => has_scores = true,
            "limit" => {
                let numbers = [index + 1, index + 2].map(|index| number(call.argument(index)));
                let [Some(first), Some(second)] = numbers else {
                    return error_reply(NOT_AN_INTEGER);
                };
                offset = usize::try_from(first).unwrap_or(usize::MAX);
                limit = usize::try_from(second).unwrap_or(usize::MAX);
                index += 2;
            }
            _ => return not_simulated("ZRANGEBYSCORE with other options"),
        }
        index += 1;
    }
    let Some(range) = parse_score_range(call) else {
        return error_reply(NOT_A_FLOAT);
    };
    read_sorted_set(state, call, |set| {
        members_reply(
            set.members_in_range(range).skip(offset).take(limit),
            has_scores,
        )
    })
}

fn parse_score_range(call: &CommandCall<'_>) -> Option<ScoreRange> {
    ScoreRange::parse(call.argument(2), call.argument(3))
}

fn members_reply(members: impl Iterator<Item = (Vec<u8>, f64)>, has_scores: bool) -> Reply {
    if has_scores {
        let pairs = members.map(|(member, score)| (Reply::Bulk(member), score_reply(score)));
        return Reply::Pairs(pairs.collect());
    }
    Reply::Array(members.map(|(member, _)| Reply::Bulk(member)).collect())
}

/// Converts a score to a reply. Real servers differ in how they format fractions, but the library
/// uses only whole numbers.
fn score_reply(score: f64) -> Reply {
    Reply::Double(score.to_string())
}

fn read_sorted_set(
    state: &mut State,
    call: &CommandCall<'_>,
    read: impl FnOnce(&SortedSet) -> Reply,
) -> Reply {
    match state.value_of_key_argument(call, 1) {
        None => read(&SortedSet::default()),
        Some(Value::SortedSet(set)) => read(set),
        Some(Value::Text(_) | Value::Hash(_)) => error_reply(WRONG_TYPE),
    }
}

fn modify_sorted_set(
    state: &mut State,
    call: &CommandCall<'_>,
    write: impl FnOnce(&mut SortedSet) -> usize,
) -> Reply {
    let db_key = call.db_key(state, 1);
    state.keyspace.modify_entry(&db_key, call.now, |entry| {
        let entry = entry.get_or_insert_with(|| Entry::new(Value::SortedSet(SortedSet::default())));
        match &mut entry.value {
            Value::SortedSet(set) => Reply::count(write(set)),
            Value::Text(_) | Value::Hash(_) => error_reply(WRONG_TYPE),
        }
    })
}
