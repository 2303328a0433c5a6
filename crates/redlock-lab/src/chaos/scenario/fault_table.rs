//! The table of one fault in a scenario file, and its validation. The nemesis decides which fields
//! apply.

use std::ops::Range;
use std::time::Duration;

use redlock_testing::{Clients, ClockStep, Data, FaultDuration, Link, Nemesis};
use serde::Deserialize;
use toml::{Spanned, Value};

use super::fault::{
    Aim, ClientFault, Fault, FaultCommand, FaultKind, Timing, Until, VictimCount, Victims,
};
use super::source::{Field, Position, ScenarioError, Source};
use super::values::{self, integer_parser, keyword_parser, parse_duration_value, parse_string};

/// Returns a network fault that affects all clients.
const fn link_fault(link: Link) -> FaultKind {
    let from = Clients::All;
    FaultKind::Node(Nemesis::Link { from, link })
}

/// The fault names of a scenario file, as documented in docs/chaos-formats.md. The zeros are
/// placeholders for parameters that are read from the file.
const NEMESES: &[(&str, FaultKind)] = &[
    ("kill", FaultKind::Node(Nemesis::Kill { data: Data::Kept })),
    (
        "restart",
        FaultKind::Node(Nemesis::Restart { data: Data::Kept }),
    ),
    ("pause", FaultKind::Node(Nemesis::Pause)),
    ("cut", link_fault(Link::Cut)),
    ("reset", link_fault(Link::Reset)),
    (
        "slow",
        link_fault(Link::Slow {
            latency: Duration::ZERO,
            jitter: Duration::ZERO,
        }),
    ),
    ("lossy", link_fault(Link::Lossy { percent: 0 })),
    (
        "narrow",
        link_fault(Link::Narrow {
            bytes_per_second: 0,
        }),
    ),
    (
        "clock-step",
        FaultKind::Node(Nemesis::ClockStep {
            step: ClockStep::Forward(Duration::ZERO),
        }),
    ),
    ("clock-rate", FaultKind::Node(Nemesis::ClockRate { ppm: 0 })),
    ("memory-full", FaultKind::Node(Nemesis::MemoryFull)),
    ("flush", FaultKind::Node(Nemesis::FlushAll)),
    ("script-flush", FaultKind::Node(Nemesis::ScriptFlush)),
    ("pause-client", FaultKind::Client(ClientFault::Pause)),
    ("kill-client", FaultKind::Client(ClientFault::Kill)),
    ("cut-client", FaultKind::Client(ClientFault::Cut)),
    (
        "command",
        FaultKind::Command(FaultCommand {
            run: String::new(),
            undo: None,
            position: Position::NONE,
        }),
    ),
];

const DATA: &[(&str, Data)] = &[("kept", Data::Kept), ("lost", Data::Lost)];

const UNTILS: &[(&str, Until)] = &[
    ("taken", Until::Taken),
    ("mid-hold", Until::MidHold),
    ("released", Until::Released),
];

/// The fields of all kinds of fault. Validation takes those that apply, and refuses the rest.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table of a fault")]
pub(super) struct FaultTable {
    nemesis: Spanned<Value>,
    at: Field,
    every: Field,
    r#for: Field,
    nodes: Field,
    clients: Field,
    weight: Field,
    data: Field,
    latency: Field,
    jitter: Field,
    percent: Field,
    bytes_per_second: Field,
    by: Field,
    ppm: Field,
    run: Field,
    undo: Field,
    when: Field,
    until: Field,
    lock: Field,
}

/// The limits that a fault is validated against: the available nodes and clients, and the end of
/// the fault phase.
#[derive(Debug, Clone, Copy)]
pub(super) struct FaultLimits<'a> {
    /// The names of the nodes.
    pub(super) nodes: &'a [String],
    pub(super) clients: usize,
    /// The end of the fault phase.
    pub(super) end: Duration,
}

impl FaultLimits<'_> {
    /// Parses a count of clients. The error for too large a count names `--clients`, because users
    /// cannot edit a built-in scenario.
    pub(super) fn parse_client_count(self, value: &Value) -> Result<VictimCount, String> {
        let count = VictimCount::parse(value, super::CLIENTS_MAX)?;
        if let VictimCount::Number(needed) = count
            && needed > self.clients
        {
            return Err(format!(
                "must be at most the number of clients, which is {}; pass `--clients {needed}` or more",
                self.clients
            ));
        }
        Ok(count)
    }
}

/// The circumstances of one fault's validation.
struct Context<'a> {
    source: &'a Source<'a>,
    limits: FaultLimits<'a>,
    /// The span of the fault's table.
    span: Range<usize>,
    nemesis: &'static str,
}

impl Context<'_> {
    /// Validates a field that the nemesis needs.
    fn require<T>(
        &self,
        name: &str,
        field: Field,
        parse: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<T, ScenarioError> {
        self.source.read(name, field, parse)?.ok_or_else(|| {
            let text = format!("the nemesis {:?} needs {name}", self.nemesis);
            self.source.error(&self.span, text)
        })
    }
}

impl FaultTable {
    /// Validates a `[[fault]]`.
    pub(super) fn validate_scheduled(
        mut table: Spanned<Self>,
        source: &Source<'_>,
        limits: FaultLimits<'_>,
    ) -> Result<Fault, ScenarioError> {
        let span = table.span();
        let fields = table.get_mut();
        let span = fields.at.as_ref().map_or(span, Spanned::span);
        let at = source.read("at", fields.at.take(), parse_duration_value)?;
        let at = at.unwrap_or(Duration::from_secs(1));
        if at >= limits.end {
            let text = format!(
                "at: {at:?}; must be before {:?}, when this run stops injecting faults",
                limits.end
            );
            return Err(source.error(&span, text));
        }
        let timing =
            match source.read("every", fields.every.take(), values::parse_fault_interval)? {
                None => Timing::Once { at },
                Some(every) => Timing::Repeated { at, every },
            };
        Self::validate(table, source, limits, timing)
    }

    /// Validates a `[[random.fault]]`, and returns the fault with its weight.
    pub(super) fn validate_weighted(
        mut table: Spanned<Self>,
        source: &Source<'_>,
        limits: FaultLimits<'_>,
    ) -> Result<(u32, Fault), ScenarioError> {
        let weight = table.get_mut().weight.take();
        let weight = source.read("weight", weight, integer_parser(1, 1_000_000))?;
        let fault = Self::validate(table, source, limits, Timing::Random)?;
        Ok((weight.unwrap_or(1), fault))
    }

    fn validate(
        table: Spanned<Self>,
        source: &Source<'_>,
        limits: FaultLimits<'_>,
        timing: Timing,
    ) -> Result<Fault, ScenarioError> {
        let span = table.span();
        let mut this = table.into_inner();
        let (name, kind) = source.read_value("nemesis", &this.nemesis, |value| {
            values::find_keyword(NEMESES, value)
        })?;
        let context = Context {
            source,
            limits,
            span,
            nemesis: name,
        };
        let mut fault = Fault {
            name,
            position: source.position(&this.nemesis.span()),
            kind: this.take_parameters(kind.clone(), &context)?,
            victims: Victims::Drawn(VictimCount::Number(1)),
            duration: None,
            timing,
            aim: None,
        };
        if can_aim(&fault) {
            fault.aim = this.take_aim(source)?;
        }
        if fault.aim.is_none() {
            fault.victims = this.take_victims(&fault.kind, &context)?;
        }
        if lasts(&fault.kind) {
            let duration = context.require("for", this.r#for.take(), values::parse_duration_range);
            fault.duration = Some(duration?);
        }
        match this.first_unused_field() {
            Some((field, span)) => Err(source.error(&span, why_unused(field, &fault))),
            None => Ok(fault),
        }
    }

    /// Fills in the parameters of a fault, such as a latency or a clock step.
    fn take_parameters(
        &mut self,
        mut kind: FaultKind,
        context: &Context<'_>,
    ) -> Result<FaultKind, ScenarioError> {
        let Context { source, limits, .. } = context;
        match &mut kind {
            FaultKind::Node(Nemesis::Kill { data } | Nemesis::Restart { data }) => {
                let given = source.read("data", self.data.take(), keyword_parser(DATA))?;
                *data = given.unwrap_or(*data);
            }
            FaultKind::Node(Nemesis::ClockStep { step }) => {
                *step = context.require("by", self.by.take(), parse_clock_step)?;
            }
            FaultKind::Node(Nemesis::ClockRate { ppm }) => {
                let rate = integer_parser(-1_000_000, i32::MAX);
                *ppm = context.require("ppm", self.ppm.take(), rate)?;
            }
            FaultKind::Node(Nemesis::Link { link, .. }) => {
                self.take_link_parameters(link, context)?;
                let link = *link;
                let count = |value: &Value| limits.parse_client_count(value);
                match source.read("clients", self.clients.take(), count)? {
                    Some(clients) => return Ok(FaultKind::Route { clients, link }),
                    // A cut for all clients becomes `Nemesis::Cut`, which all nodes support.
                    None if link == Link::Cut => return Ok(FaultKind::Node(Nemesis::Cut)),
                    None => {}
                }
            }
            FaultKind::Command(command) => {
                let span = self.run.as_ref().map(Spanned::span);
                command.position = source.position(&span.unwrap_or_default());
                command.run = context.require("run", self.run.take(), parse_string)?;
                command.undo = source.read("undo", self.undo.take(), parse_string)?;
            }
            FaultKind::Node(_) | FaultKind::Route { .. } | FaultKind::Client(_) => {}
        }
        Ok(kind)
    }

    fn take_link_parameters(
        &mut self,
        link: &mut Link,
        context: &Context<'_>,
    ) -> Result<(), ScenarioError> {
        match link {
            Link::Slow { latency, jitter } => {
                *latency = context.require("latency", self.latency.take(), parse_duration_value)?;
                let given =
                    context
                        .source
                        .read("jitter", self.jitter.take(), parse_duration_value)?;
                *jitter = given.unwrap_or_default();
            }
            Link::Lossy { percent } => {
                *percent =
                    context.require("percent", self.percent.take(), integer_parser(1, 90))?;
            }
            Link::Narrow { bytes_per_second } => {
                let given = self.bytes_per_second.take();
                let rate = integer_parser(1, u32::MAX);
                *bytes_per_second = context.require("bytes_per_second", given, rate)?;
            }
            Link::Open | Link::Cut | Link::Reset => {}
        }
        Ok(())
    }

    /// Returns `None` if the fault is not aimed.
    fn take_aim(&mut self, source: &Source<'_>) -> Result<Option<Aim>, ScenarioError> {
        let holding = keyword_parser(&[("holding", ())]);
        if source.read("when", self.when.take(), holding)?.is_none() {
            return Ok(None);
        }
        let lock = source.read("lock", self.lock.take(), parse_string)?;
        let until = source.read("until", self.until.take(), keyword_parser(UNTILS))?;
        Ok(Some(Aim {
            lock: lock.unwrap_or_default(),
            until: until.unwrap_or(Until::Elapsed),
        }))
    }

    fn take_victims(
        &mut self,
        kind: &FaultKind,
        context: &Context<'_>,
    ) -> Result<Victims, ScenarioError> {
        let Context { source, limits, .. } = context;
        let one = VictimCount::Number(1);
        let default = match kind {
            FaultKind::Client(_) => {
                let count = |value: &Value| limits.parse_client_count(value);
                let given = source.read("clients", self.clients.take(), count)?;
                return Ok(Victims::Drawn(given.unwrap_or(one)));
            }
            FaultKind::Command(_) => Victims::Unknown,
            FaultKind::Node(_) | FaultKind::Route { .. } => Victims::Drawn(one),
        };
        let nodes = |value: &Value| Victims::parse(value, limits.nodes);
        let given = source.read("nodes", self.nodes.take(), nodes)?;
        Ok(given.unwrap_or(default))
    }

    /// Returns the name and the span of a field that validation has not taken.
    fn first_unused_field(self) -> Option<(&'static str, Range<usize>)> {
        let fields = [
            ("at", self.at),
            ("every", self.every),
            ("for", self.r#for),
            ("nodes", self.nodes),
            ("clients", self.clients),
            ("weight", self.weight),
            ("data", self.data),
            ("latency", self.latency),
            ("jitter", self.jitter),
            ("percent", self.percent),
            ("bytes_per_second", self.bytes_per_second),
            ("by", self.by),
            ("ppm", self.ppm),
            ("run", self.run),
            ("undo", self.undo),
            ("when", self.when),
            ("until", self.until),
            ("lock", self.lock),
        ];
        let mut fields = fields.into_iter();
        fields.find_map(|(name, field)| Some((name, field?.span())))
    }
}

fn can_aim(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Client(_)) && !matches!(fault.timing, Timing::Random)
}

/// Whether a fault has a duration.
fn lasts(kind: &FaultKind) -> bool {
    match kind {
        FaultKind::Node(nemesis) => nemesis.span() != FaultDuration::Momentary,
        FaultKind::Command(command) => command.undo.is_some(),
        FaultKind::Route { .. } | FaultKind::Client(_) => true,
    }
}

/// Says why a field does not apply to a fault.
fn why_unused(field: &str, fault: &Fault) -> String {
    let why = match field {
        "weight" => "only valid in [[random.fault]]",
        "at" | "every" => "only valid in [[fault]]; the [random] section sets its own timing",
        "when" | "until" | "lock" if can_aim(fault) => "needs when = \"holding\"",
        "when" | "until" | "lock" => {
            "only valid for pause-client, kill-client and cut-client in a [[fault]]"
        }
        "clients" if fault.aim.is_some() => "an aimed fault hits one holder",
        "for" if matches!(fault.kind, FaultKind::Command(_)) => "needs undo",
        _ => &format!("the nemesis {:?} has no {field}", fault.name),
    };
    format!("{field}: {why}")
}

/// Parses a clock step: `"2s"` steps forward, `"-2s"` steps back.
fn parse_clock_step(value: &Value) -> Result<ClockStep, String> {
    let expected = "must be a duration such as \"2s\", or \"-2s\" to step back";
    let Value::String(text) = value else {
        return Err(expected.to_owned());
    };
    let parse = |text: &str| {
        let step = values::parse_duration_text(text.trim(), expected)?;
        values::check_value_max(step)
    };
    match text.strip_prefix('-') {
        Some(back) => parse(back).map(ClockStep::Backward),
        None => parse(text.trim_start_matches('+')).map(ClockStep::Forward),
    }
}
