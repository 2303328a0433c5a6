//! `redlock inspect`: shows the holder of a lock as each node reports it.

use std::fmt::Write as _;
use std::time::Duration;

use redlock_console::output::{Format, Medium, Table, millis, plain, short};
use redlock_console::settings::{NodeArgs, after_help, checked};
use redlock_console::{CommandTarget, Exit, Failure};
use redlock_quorum::{Holder, Inspection, KeyContent, LockState, NodeInspection, Waiter};
use serde_json::{Value, json};

use crate::holder_format::{self, HoldStatus, InspectedResource, WAITERS_HELP};
use crate::node_report::SurveyedNode;
use crate::watch::{self, View, WatchArgs};

const ABOUT: &str = "\
Show who holds a lock

For each node, shows the lock's owner, its remaining TTL, and the highest fencing token that the \
node has seen for it. A summary says whether a quorum agrees on the holder, how long the lock \
has been held, and which clients are waiting. The result can be out of date by the time you read \
it, so acquire the lock if you need to act on it.";

const EXAMPLES: &str = "\
Examples:
  redlock inspect lock:invoice:42
  redlock inspect lock:invoice:42 >/dev/null && echo held
  redlock inspect --json lock:invoice:42 | jq -r .owner
  redlock inspect --slots 3 exports";

/// The options of `redlock inspect`. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
#[command(about = "Show who holds a lock", long_about = format!("{ABOUT}\n\n{WAITERS_HELP}"), after_long_help = after_help(EXAMPLES))]
pub(crate) struct Args {
    #[command(flatten)]
    nodes: NodeArgs,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    watch: WatchArgs,
    /// Number of slots of the semaphore. Only needed if no node has recorded it.
    #[arg(long, value_name = "N")]
    slots: Option<usize>,
    /// The name of the lock, which is its Redis key.
    key: String,
}

/// The result of inspecting a lock, or the slots of a semaphore.
struct InspectView {
    found: InspectedResource,
    answer: HoldStatus,
    target: CommandTarget,
    /// The node states that `--watch` shows below the lock.
    nodes: Vec<SurveyedNode>,
}

pub(crate) async fn run(args: Args) -> Result<Exit, Failure> {
    let Args {
        nodes,
        format,
        watch,
        slots,
        key,
    } = args;
    let settings = checked(nodes.clone().builder().read_only())?;
    let target = CommandTarget::new(&nodes, &settings);
    let redlock = settings.clone().connect().await;
    let refresh = async || {
        let mut found = InspectedResource::inspect(&redlock, &key, slots).await?;
        if slots.is_none() && holder_format::is_held(&found.lock) {
            found.slots.clear();
        }
        let answer = if found.slots.is_empty() {
            HoldStatus::of([&found.lock].into_iter())
        } else {
            HoldStatus::of(found.slots.iter())
        };
        let nodes = watch.survey_if_watching(&redlock, &settings).await;
        Ok(InspectView {
            found,
            answer,
            target: target.clone(),
            nodes,
        })
    };
    watch.show_once_or_watch(format, refresh).await
}

impl View for InspectView {
    fn as_text(&self, medium: Medium) -> String {
        let InspectedResource { lock, slots } = &self.found;
        let (table, summary) = if slots.is_empty() {
            (node_table(lock), holder_format::describe_lock_state(lock))
        } else {
            let held = slots
                .iter()
                .filter(|slot| holder_format::is_held(slot))
                .count();
            let all = slots.len();
            let unknown = slots.iter().find(|slot| slot.state() == LockState::Unknown);
            let summary = match unknown {
                Some(slot) if held == 0 => holder_format::describe_lock_state(slot),
                Some(_) | None => {
                    format!("{held} of {all} slots of {:?} are held", lock.resource())
                }
            };
            (slot_table(slots), summary)
        };
        let mut text = table.render(medium) + "\n";
        // All slots were queried together, so the first slot's node failures stand for all of them.
        text += &holder_format::failure_lines(slots.first().unwrap_or(lock), medium);
        let _ = writeln!(text, "{}", medium.fill("", &summary));
        if let Some(keys) = holder_format::describe_blocking_keys(lock, &self.target) {
            let _ = writeln!(text, "{}", medium.fill("", &keys));
        }
        if let LockState::Held(holder) = lock.state()
            && let Some(held) = holder.held()
        {
            let _ = writeln!(text, "held for {}", short(held));
            // Nodes keep a fencing token for more than five minutes. Only for a lock held longer
            // than that can garbage collection explain a missing token.
            let is_old = held > Duration::from_mins(5);
            if is_old && slots.is_empty() && !lock.nodes().any(|node| node.fence().is_some()) {
                let why =
                    "only the holder knows its fencing token, because the nodes remove old tokens";
                let _ = writeln!(text, "{}", medium.fill("", why));
            }
        }
        let waiters = lock.waiters();
        if !waiters.is_empty() {
            let waiting = holder_format::describe_waiters(&waiters);
            let head = format!("{}: ", holder_format::count_waiters(&waiters));
            let _ = writeln!(text, "{}", medium.fill(&head, &waiting));
        }
        text + &watch::node_table(&self.nodes, medium)
    }

    /// Returns the result as JSON. A semaphore counts as held if any of its slots is held.
    fn as_json(&self) -> Value {
        let InspectedResource { lock, slots } = &self.found;
        let mut value = lock_as_json(lock);
        if !slots.is_empty() {
            value["state"] = self.answer.json_name().into();
            let held = slots.iter().filter(|slot| holder_format::is_held(slot));
            value["held"] = held.count().into();
            value["slots"] = slots.iter().map(lock_as_json).collect();
        }
        value
    }

    fn exit(&self) -> Exit {
        self.answer.exit()
    }
}

fn node_table(lock: &Inspection) -> Table {
    let mut table = Table::new(&["NODE", "OWNER", "LEFT", "FENCE"]);
    for node in lock.nodes() {
        let [owner, left] = holder_format::owner_and_remaining_cells(node.content());
        let fence = node
            .fence()
            .map_or_else(|| "-".to_owned(), |fence| format!("{fence:.0}"));
        table.row(vec![plain(&node.name()), owner, left, plain(&fence)]);
    }
    table
}

fn slot_table(slots: &[Inspection]) -> Table {
    let mut table = Table::new(&["SLOT", "OWNER", "LEFT"]);
    for (number, slot) in slots.iter().enumerate() {
        let content = match slot.state() {
            LockState::Held(holder) => Some(KeyContent::Lock(holder)),
            LockState::NotHeld => Some(KeyContent::Nothing),
            LockState::HeldByReaders(_) | LockState::Unknown | _ => None,
        };
        let [owner, left] = holder_format::owner_and_remaining_cells(content);
        table.row(vec![plain(&number), owner, left]);
    }
    table
}

fn lock_as_json(lock: &Inspection) -> Value {
    let mut value = holder_format::as_json(lock);
    value["nodes"] = lock.nodes().map(node_as_json).collect();
    value["permits"] = lock.permits().into();
    let waiter =
        |waiter: &Waiter| json!({ "owner": waiter.owner(), "waited_ms": millis(waiter.waited()) });
    value["waiting"] = lock.waiters().iter().map(waiter).collect();
    value
}

fn node_as_json(node: &NodeInspection) -> Value {
    let (under, holder) = match node.content() {
        Some(KeyContent::Nothing) => (Some("nothing"), None),
        Some(KeyContent::Lock(holder)) => (Some("lock"), Some(holder)),
        Some(KeyContent::Readers(_)) => (Some("readers"), None),
        Some(KeyContent::Other | _) => (Some("other"), None),
        None => (None, None),
    };
    json!({
        "name": node.name(),
        "under": under,
        "owner": holder.as_ref().map(Holder::owner),
        "remaining_ms": holder.as_ref().and_then(Holder::remaining).map(millis),
        "fence": node.fence().map(fence_as_json),
        "failure": node.failure().map(ToString::to_string),
    })
}

/// Converts a fencing token to a JSON number. Going through a string makes a whole number print as
/// `7` instead of `7.0`. All fencing tokens of this library are whole numbers.
fn fence_as_json(fence: f64) -> Value {
    fence.to_string().parse().unwrap_or_default()
}
