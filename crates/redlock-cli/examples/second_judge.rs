//! An independent linearizability check for the histories that `redlock chaos` records.
//!
//! The verdict comes from the tester of [Stateright](https://docs.rs/stateright), not from this
//! project's checker. The tester searches for an order of the calls in `history.edn` that a
//! single-threaded lock could have produced.
//!
//! `cargo run -p redlock-cli --example second_judge -- /tmp/report/history.edn`

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use serde::Deserialize;
use stateright::semantics::{ConsistencyTester as _, LinearizabilityTester, SequentialSpec};

/// Timeout of one search, after which the result is [`Finding::Unknown`]. The more calls overlap,
/// the longer a search takes.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Stack size of the search thread. The search recurses once for each operation.
const STACK: usize = 256 << 20;

#[allow(dead_code, reason = "a test has this file as a module")]
fn main() -> Result<ExitCode, Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("which history.edn?")?;
    let found = judge(&std::fs::read_to_string(path)?)?;
    for ObjectVerdict {
        key,
        calls,
        finding,
    } in &found
    {
        println!(
            "{key:<28}{calls:>6} calls  {}",
            match finding {
                Finding::Linearizable => "linearizable".to_owned(),
                Finding::Unknown => "unknown: too many calls overlap".to_owned(),
                Finding::Broken(calls) => format!(
                    "NOT linearizable: these have no order after all before them\n    {}",
                    calls.join("\n    ")
                ),
            }
        );
    }
    let is_clean = found
        .iter()
        .all(|judged| judged.finding == Finding::Linearizable);
    Ok(if is_clean {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// The verdict on one lock, or on one object in the store.
#[derive(Debug)]
pub(crate) struct ObjectVerdict {
    pub(crate) key: String,
    pub(crate) calls: usize,
    pub(crate) finding: Finding,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Linearizable,
    /// Not linearizable. Holds the first group of calls for which no valid order exists.
    Broken(Vec<String>),
    Unknown,
}

/// One event of `history.edn`: the invocation or the return of a call.
#[derive(Deserialize)]
struct Line {
    time: u64,
    process: u64,
    #[serde(rename = "type")]
    kind: String,
    f: String,
    value: Option<u64>,
    key: String,
}

/// The sequential specification: a lock with fencing tokens, or a store that checks them.
#[derive(Clone, Debug, Default)]
struct LockModel {
    writer: Option<u64>,
    readers: BTreeSet<u64>,
    /// The highest fencing token of an exclusive holder. `largest` is the highest of any operation,
    /// and `written` the highest of a write.
    exclusive: u64,
    largest: u64,
    written: u64,
}

#[derive(Clone, Debug)]
struct Operation {
    process: u64,
    function: String,
    token: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpResult {
    Done,
    Refused,
}

impl SequentialSpec for LockModel {
    type Op = Operation;
    type Ret = OpResult;

    fn invoke(&mut self, operation: &Operation) -> OpResult {
        let Operation {
            process,
            function,
            token,
        } = operation;
        let (process, token) = (*process, *token);
        let is_newer = |than: u64| token.is_none_or(|token| token > than);
        let is_legal = match function.as_str() {
            "acquire" => {
                let is_free =
                    self.writer.is_none() && self.readers.is_empty() && is_newer(self.largest);
                if is_free {
                    self.writer = Some(process);
                    self.exclusive = token.unwrap_or(0);
                }
                is_free
            }
            // The fencing tokens of concurrent readers are unordered.
            "acquire-shared" => {
                self.writer.is_none() && is_newer(self.exclusive) && self.readers.insert(process)
            }
            "release" => self.writer.take() == Some(process),
            "release-shared" => self.readers.remove(&process),
            "write" => {
                let token = token.unwrap_or(0);
                let is_accepted = token >= self.written;
                self.written = self.written.max(token);
                is_accepted
            }
            _ => false,
        };
        self.largest = self.largest.max(token.unwrap_or(0));
        if is_legal {
            OpResult::Done
        } else {
            OpResult::Refused
        }
    }
}

/// An operation with its result, and the history lines of its invocation and its return.
#[derive(Clone, Debug)]
struct Call {
    operation: Operation,
    answer: OpResult,
    began: usize,
    ended: usize,
    description: String,
}

/// Checks each object of the history separately.
pub(crate) fn judge(history: &str) -> Result<Vec<ObjectVerdict>, Box<dyn Error>> {
    let mut calls: BTreeMap<String, Vec<Call>> = BTreeMap::new();
    let mut begun: BTreeMap<(u64, String), (usize, u64)> = BTreeMap::new();
    for (number, line) in history.lines().enumerate() {
        let Line {
            time,
            process,
            kind,
            f: function,
            value: token,
            key,
        } = clojure_reader::de::from_str(line)?;
        if kind == "invoke" {
            begun.insert((process, key), (number, time));
            continue;
        }
        let (began, since) = begun
            .remove(&(process, key.clone()))
            .ok_or("a return without a call")?;
        let answer = match (kind.as_str(), function.as_str()) {
            ("fail", "write") => OpResult::Refused,
            // A failed acquisition does not affect other calls.
            ("fail", _) => continue,
            _ => OpResult::Done,
        };
        let seconds = |time: u64| Duration::from_nanos(time).as_secs_f64();
        let (from, until, token_shown) = (
            seconds(since),
            seconds(time),
            token.map_or_default(|token| format!(" {token}")),
        );
        let story = format!(
            "{from:.6} to {until:.6} s  process {process}: {function}{token_shown}, {answer:?}"
        );
        let operation = Operation {
            process,
            function,
            token,
        };
        calls.entry(key).or_default().push(Call {
            operation,
            answer,
            began,
            ended: number,
            description: story,
        });
    }
    Ok(calls
        .into_iter()
        .map(|(key, calls)| ObjectVerdict {
            key,
            calls: calls.len(),
            finding: search(&calls),
        })
        .collect())
}

/// Checks the calls of one object, which must be sorted by their return.
///
/// The calls are split wherever the lock is free or no write is in progress. All earlier calls have
/// finished at such a point, so each part can be searched separately.
fn search(calls: &[Call]) -> Finding {
    let (mut object, mut holders, mut part) = (LockModel::default(), 0_u32, Vec::new());
    for (number, call) in calls.iter().enumerate() {
        part.push(call.clone());
        let is_quiet = match call.operation.function.as_str() {
            "write" => calls[number + 1..]
                .iter()
                .all(|later| later.began > call.ended),
            function => {
                let is_over = function.starts_with("release");
                holders = if is_over {
                    holders.saturating_sub(1)
                } else {
                    holders + 1
                };
                holders == 0
            }
        };
        if is_quiet || number + 1 == calls.len() {
            let stories = part.iter().map(|call| call.description.clone()).collect();
            match linearize(object, std::mem::take(&mut part)) {
                Some(Some(after)) => object = after,
                Some(None) => return Finding::Broken(stories),
                None => return Finding::Unknown,
            }
        }
    }
    Finding::Linearizable
}

/// Searches for a linearization of `calls`, and returns the object's state after them. Returns
/// `Some(None)` if there is no linearization, and `None` if the search timed out.
fn linearize(object: LockModel, calls: Vec<Call>) -> Option<Option<LockModel>> {
    let (sender, found) = mpsc::channel();
    let search = move || {
        let mut tester = LinearizabilityTester::new(object.clone());
        let began = calls.iter().map(|call| (call.began, call, None));
        let ended = calls
            .iter()
            .map(|call| (call.ended, call, Some(call.answer)));
        let mut events: Vec<_> = began.chain(ended).collect();
        events.sort_by_key(|(line, ..)| *line);
        for (_, call, answer) in events {
            let Operation { process, .. } = call.operation;
            let recorded = match answer {
                None => tester.on_invoke(process, call.operation.clone()),
                Some(answer) => tester.on_return(process, answer),
            };
            // In a valid history, a process has at most one call in progress.
            recorded.expect("calls and returns take turns");
        }
        let after = tester.serialized_history().map(|order| {
            order.iter().fold(object, |mut object, (operation, _)| {
                object.invoke(operation);
                object
            })
        });
        let _ = sender.send(after);
    };
    thread::Builder::new()
        .stack_size(STACK)
        .spawn(search)
        .ok()?;
    found.recv_timeout(SEARCH_TIMEOUT).ok()
}
