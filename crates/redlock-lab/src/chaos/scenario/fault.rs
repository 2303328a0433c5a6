//! One fault of a scenario.

use std::time::Duration;

use redlock_testing::{ClientFault, Clients, ClockStep, Data, FaultDuration, Link, Nemesis};
use toml::de::DeValue;

use super::toml_reader::{Fields, Spot, shown, suggestion};
use super::values::{self, Range};

/// A fault, its victims and its time.
#[derive(Debug, Clone)]
pub(crate) struct Fault {
    /// The file's word for the fault.
    pub(crate) name: &'static str,
    /// The position of that word in the file.
    pub(crate) spot: Spot,
    pub(crate) harm: Harm,
    /// How many nodes, or which ones; for a fault of clients, how many clients.
    pub(crate) reach: Reach,
    /// The duration, for a fault that lasts.
    pub(crate) lasts: Option<Range>,
    pub(crate) timing: Timing,
}

/// The victims and the kind of the fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Harm {
    /// A fault of nodes. A fault of a link concerns all clients.
    Node(Nemesis),
    /// A fault of the way between some clients and some nodes.
    Way {
        clients: Count,
        link: Link,
    },
    Client(ClientFault),
}

/// The victims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reach {
    These(Vec<usize>),
    Drawn(Count),
}

/// How many of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Count {
    Number(usize),
    /// The largest number whose loss leaves a majority.
    Minority,
    /// The smallest number whose loss leaves no majority.
    Majority,
    All,
    /// One, and at each repetition the next one.
    Next,
}

/// When the fault comes, since the clients have begun.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Timing {
    Once {
        at: Duration,
    },
    Repeated {
        at: Duration,
        every: Range,
    },
    /// At a random time.
    Random,
}

impl Count {
    pub(crate) fn of(self, all: usize) -> usize {
        let majority = all / 2 + 1;
        match self {
            Self::Number(number) => number.min(all),
            Self::Minority => all.saturating_sub(majority),
            Self::Majority => majority,
            Self::All => all,
            Self::Next => 1,
        }
    }

    /// # Errors
    ///
    /// The values that would be accepted.
    pub(super) fn read(value: &DeValue<'_>, all: usize) -> Result<Self, String> {
        let words: &'static [(&'static str, Self)] = &[
            ("minority", Self::Minority),
            ("majority", Self::Majority),
            ("all", Self::All),
            ("next", Self::Next),
        ];
        if value.as_str().is_some() {
            values::one_of(words)(value)
        } else {
            values::number(1, all)(value).map(Self::Number)
        }
    }
}

impl Reach {
    /// Reads the victims. `names` are the names of all nodes.
    fn read(value: &DeValue<'_>, names: &[String]) -> Result<Self, String> {
        let DeValue::Array(items) = value else {
            let count = Count::read(value, names.len())?;
            if count.of(names.len()) == 0 {
                return Err(format!("of {} nodes there is no minority", names.len()));
            }
            return Ok(Self::Drawn(count));
        };
        if items.is_empty() {
            return Err("must name a node".to_owned());
        }
        items
            .iter()
            .map(|item| node(item.get_ref(), names))
            .collect::<Result<_, _>>()
            .map(Self::These)
    }
}

/// Finds a node by its number or its name.
fn node(value: &DeValue<'_>, names: &[String]) -> Result<usize, String> {
    let found = match value.as_str() {
        Some(text) => names.iter().position(|name| name == text),
        None => values::number(0, names.len().saturating_sub(1))(value).ok(),
    };
    found.ok_or_else(|| {
        let meant = value
            .as_str()
            .map(|text| suggestion(text, names.iter().map(String::as_str)));
        let meant = meant.unwrap_or_default();
        format!(
            "there is no node {}: the nodes are 0 to {}, or {}{meant}",
            shown(value),
            names.len().saturating_sub(1),
            names.join(", ")
        )
    })
}

/// A fault of links, for all clients.
const fn of_links(link: Link) -> Harm {
    let from = Clients::All;
    Harm::Node(Nemesis::Link { from, link })
}

/// The words of a scenario file, as documented in docs/chaos.md. What the file says further of a fault takes the
/// place of the zeros.
const NEMESES: &[(&str, Harm)] = &[
    ("kill", Harm::Node(Nemesis::Kill { data: Data::Kept })),
    ("restart", Harm::Node(Nemesis::Restart { data: Data::Kept })),
    ("pause", Harm::Node(Nemesis::Pause)),
    ("cut", of_links(Link::Cut)),
    ("reset", of_links(Link::Reset)),
    (
        "slow",
        of_links(Link::Slow {
            latency: Duration::ZERO,
            jitter: Duration::ZERO,
        }),
    ),
    ("lossy", of_links(Link::Lossy { percent: 0 })),
    (
        "narrow",
        of_links(Link::Narrow {
            bytes_per_second: 0,
        }),
    ),
    (
        "clock-step",
        Harm::Node(Nemesis::ClockStep {
            step: ClockStep::Forward(Duration::ZERO),
        }),
    ),
    ("clock-rate", Harm::Node(Nemesis::ClockRate { ppm: 0 })),
    ("memory-full", Harm::Node(Nemesis::MemoryFull)),
    ("flush", Harm::Node(Nemesis::FlushAll)),
    ("script-flush", Harm::Node(Nemesis::ScriptFlush)),
    ("pause-client", Harm::Client(ClientFault::Pause)),
    ("kill-client", Harm::Client(ClientFault::Kill)),
];

const DATA: &[(&str, Data)] = &[("kept", Data::Kept), ("lost", Data::Lost)];

/// All fields that any fault has.
const FIELDS: [&str; 14] = [
    "nemesis",
    "at",
    "every",
    "for",
    "nodes",
    "clients",
    "weight",
    "data",
    "latency",
    "jitter",
    "percent",
    "bytes_per_second",
    "by",
    "ppm",
];

/// The possible victims, and the end of all faults.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cast<'a> {
    /// The names of the nodes.
    pub(super) nodes: &'a [String],
    pub(super) clients: usize,
    /// When the faults of the run end.
    pub(super) end: Duration,
}

/// Reads one table of `[[fault]]`.
pub(super) fn scheduled(mut fields: Fields<'_, '_>, cast: Cast<'_>) -> Option<Fault> {
    let (at, spot) = fields
        .optional("at", values::duration)
        .unwrap_or((Duration::from_secs(1), fields.spot.clone()));
    if at >= cast.end {
        let text = format!(
            "at: {at:?}; the faults of this run end after {:?}",
            cast.end
        );
        fields.source.note(spot, text);
    }
    let timing = match fields.optional("every", values::interval) {
        None => Timing::Once { at },
        Some((every, _)) => Timing::Repeated { at, every },
    };
    read(fields, cast, timing)
}

/// Reads one table of `[[random.fault]]`.
pub(super) fn weighted(mut fields: Fields<'_, '_>, cast: Cast<'_>) -> Option<(u32, Fault)> {
    let weight = fields.value("weight", 1, values::number(1, 1_000_000));
    Some((weight, read(fields, cast, Timing::Random)?))
}

/// Takes the fields that belong to the nemesis; all others are mistakes.
fn read(mut fields: Fields<'_, '_>, cast: Cast<'_>, timing: Timing) -> Option<Fault> {
    let given = fields.required("nemesis", "a fault", values::one_of(NEMESES));
    let Some((harm, spot)) = given else {
        // Without the nemesis it is unknown which fields belong to it.
        fields.finish_with(&FIELDS, |_| None);
        return None;
    };
    let (name, _) = NEMESES.iter().find(|(_, known)| *known == harm)?;
    let what = format!("the nemesis {name:?}");
    let harm = detailed(harm, &mut fields, &what, cast);
    let one = Count::Number(1);
    let reach = if let Harm::Client(_) = harm {
        Reach::Drawn(fields.value("clients", one, |value| Count::read(value, cast.clients)))
    } else {
        fields.value("nodes", Reach::Drawn(one), |value| {
            Reach::read(value, cast.nodes)
        })
    };
    let lasts = match &harm {
        Harm::Node(nemesis) if nemesis.span() == FaultDuration::Momentary => None,
        Harm::Node(_) | Harm::Way { .. } | Harm::Client(_) => {
            fields.required("for", &what, values::range)
        }
    };
    fields.finish_with(&FIELDS, |field| {
        Some(match (field, timing) {
            ("weight", _) => "weight: is for [[random.fault]]".to_owned(),
            ("at" | "every", Timing::Random) => {
                format!("{field}: is for [[fault]]; [random] has its own")
            }
            (_, Timing::Once { .. } | Timing::Repeated { .. } | Timing::Random) => {
                format!("{field}: {what} has no {field}")
            }
        })
    });
    Some(Fault {
        name,
        spot,
        harm,
        reach,
        lasts: lasts.map(|(lasts, _)| lasts),
        timing,
    })
}

/// The fault with what the file says of it.
fn detailed(mut harm: Harm, fields: &mut Fields<'_, '_>, what: &str, cast: Cast<'_>) -> Harm {
    match &mut harm {
        Harm::Node(Nemesis::Kill { data } | Nemesis::Restart { data }) => {
            *data = fields.value("data", *data, values::one_of(DATA));
        }
        Harm::Node(Nemesis::ClockStep { step }) => fields.fill("by", what, step, self::step),
        Harm::Node(Nemesis::ClockRate { ppm }) => {
            fields.fill("ppm", what, ppm, values::number(-1_000_000, i32::MAX));
        }
        Harm::Node(Nemesis::Link { link, .. }) => {
            match link {
                Link::Slow { latency, jitter } => {
                    fields.fill("latency", what, latency, values::duration);
                    *jitter = fields.value("jitter", *jitter, values::duration);
                }
                Link::Lossy { percent } => {
                    fields.fill("percent", what, percent, values::number(1, 90));
                }
                Link::Narrow { bytes_per_second } => {
                    let number = values::number(1, u32::MAX);
                    fields.fill("bytes_per_second", what, bytes_per_second, number);
                }
                Link::Open | Link::Cut | Link::Reset => {}
            }
            let link = *link;
            let clients = fields.optional("clients", |value| Count::read(value, cast.clients));
            match clients {
                Some((clients, _)) => return Harm::Way { clients, link },
                // Some nodes cut their network themselves.
                None if link == Link::Cut => return Harm::Node(Nemesis::Cut),
                None => {}
            }
        }
        Harm::Node(_) | Harm::Way { .. } | Harm::Client(_) => {}
    }
    harm
}

/// Reads `"2s"`, or `"-2s"` to step back.
fn step(value: &DeValue<'_>) -> Result<ClockStep, String> {
    let expected = || "must be a duration such as \"2s\", or \"-2s\" to step back".to_owned();
    let DeValue::String(text) = value else {
        return Err(expected());
    };
    let parse = |text: &str| humantime::parse_duration(text.trim()).map_err(|_| expected());
    match text.strip_prefix('-') {
        Some(back) => parse(back).map(ClockStep::Backward),
        None => parse(text.trim_start_matches('+')).map(ClockStep::Forward),
    }
}
