//! The tables of a scenario file as serde reads them, and their validation.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use redlock_quorum::internal::redact_rejected;
use redlock_quorum::{Redlock, SettingsError};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use toml::de::DeValue;
use toml::{Spanned, Value};

use super::fault_table::{FaultLimits, FaultTable};
use super::source::{Field, ScenarioError, Source};
use super::values::{self, integer_parser, keyword_parser, parse_boolean, parse_duration_value};
use super::{
    BINDING_SETTINGS, CLIENTS_MAX, DURABILITIES, INSTANCES_MAX, InstanceCount, NODES_DEFAULT,
    NODES_MAX, Overrides, RESOURCES_MAX, RandomFaults, Scenario, SettingAssignment, VictimCount,
    Workload, check_duration, fault_phase_end, local_node_name,
};
use crate::chaos::fenced_store::Stamping;

const CLIENTS_DEFAULT: usize = 8;

const STAMPINGS: &[(&str, Stamping)] = &[
    ("read", Stamping::OnRead),
    ("write", Stamping::OnWrite),
    ("never", Stamping::Never),
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScenarioTable {
    about: Spanned<Value>,
    duration: Spanned<Value>,
    nodes: Field,
    durability: Field,
    clients: Field,
    instances: Field,
    recovery: Field,
    stamp: Field,
    excuses: Field,
    /// Its keys are those of the library, and are read from the document.
    #[serde(rename = "settings")]
    _settings: Option<toml::Table>,
    #[serde(default)]
    work: WorkTable,
    #[serde(default, deserialize_with = "fault_tables")]
    fault: Vec<Spanned<FaultTable>>,
    random: Option<RandomTable>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [work]")]
struct WorkTable {
    resources: Field,
    hold: Field,
    rest: Field,
    long_resources: Field,
    long_hold: Field,
    long_one_in: Field,
    shared_one_in: Field,
    multi_one_in: Field,
    slot_one_in: Field,
    lead_one_in: Field,
    slots: Field,
    jobs: Field,
    shortest_ttl: Field,
    write_takes: Field,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [random]")]
struct RandomTable {
    every: Spanned<Value>,
    nodes: Field,
    clients: Field,
    spare: Field,
    #[serde(default, deserialize_with = "fault_tables")]
    fault: Vec<Spanned<FaultTable>>,
}

/// Reads a list of faults. For `[fault]`, serde's own error would ask for "a sequence".
fn fault_tables<'de, D: Deserializer<'de>>(
    tables: D,
) -> Result<Vec<Spanned<FaultTable>>, D::Error> {
    struct FaultTables;

    impl<'de> Visitor<'de> for FaultTables {
        type Value = Vec<Spanned<FaultTable>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("tables in double brackets, as in [[fault]] or [[random.fault]]")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, tables: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(SeqAccessDeserializer::new(tables))
        }
    }

    tables.deserialize_seq(FaultTables)
}

/// Parses the scenario `name` from its `source`, and returns the first error.
pub(super) fn parse_scenario(
    name: &str,
    source: &Source<'_>,
    given: &Overrides,
) -> Result<Scenario, ScenarioError> {
    let document = source.parse()?;
    let table: ScenarioTable = source.deserialize(document.clone())?;
    let mut scenario = table.validate(name, source, given)?;
    if let Some(settings) = document.get_ref().get("settings") {
        flatten_settings(source, "", settings.get_ref(), &mut scenario.settings)?;
    }
    if scenario.faults.iter().any(|fault| fault.aim.is_some()) {
        for assignment in &mut scenario.settings {
            assignment.is_binding = BINDING_SETTINGS.contains(&assignment.setting.as_str());
        }
    }
    Ok(scenario)
}

impl ScenarioTable {
    fn validate(
        self,
        name: &str,
        source: &Source<'_>,
        given: &Overrides,
    ) -> Result<Scenario, ScenarioError> {
        let count = source.read("nodes", self.nodes, integer_parser(1, NODES_MAX))?;
        let count = count.or(given.default_node_count).unwrap_or(NODES_DEFAULT);
        let nodes = given.nodes.clone();
        let nodes = nodes.unwrap_or_else(|| (0..count).map(local_node_name).collect());
        let duration = source.read_value("duration", &self.duration, parse_period)?;
        let clients = source.read("clients", self.clients, integer_parser(1, CLIENTS_MAX))?;
        let clients = given.clients.or(clients).unwrap_or(CLIENTS_DEFAULT);
        let own = source.read(
            "instances",
            self.instances,
            integer_parser(1, INSTANCES_MAX),
        )?;
        let instances = match given.instances {
            InstanceCount::None => 0,
            InstanceCount::OfScenario => own.unwrap_or(1),
            InstanceCount::Exactly(count) => count,
        };
        let limits = FaultLimits {
            nodes: &nodes,
            // A fault of more clients than there are instances hits all instances.
            clients: clients.max(instances),
            // Shortening a run is no error: the verdict lists the faults that were cut off as untested.
            end: fault_phase_end(duration.max(given.duration.unwrap_or_default())),
        };
        let faults = self.fault.into_iter();
        let faults = faults.map(|table| FaultTable::validate_scheduled(table, source, limits));
        let random = self.random.map(|table| table.validate(source, limits));
        let durability =
            source.read("durability", self.durability, keyword_parser(DURABILITIES))?;
        let recovery = source.read("recovery", self.recovery, parse_period)?;
        let allows_excuses = source.read("excuses", self.excuses, parse_boolean)?;
        let stamping = source.read("stamp", self.stamp, keyword_parser(STAMPINGS))?;
        Ok(Scenario {
            name: name.to_owned(),
            about: source.read_value("about", &self.about, values::parse_string)?,
            durability: durability.unwrap_or_default(),
            duration: given.duration.unwrap_or(duration),
            overtime: crate::chaos::aim::OVERTIME_MIN,
            // A command without `--instances` may run beside any number of clients, so the tool's own
            // clients give way to it.
            clients: match given.instances {
                InstanceCount::OfScenario => clients.min(CLIENTS_MAX - instances),
                InstanceCount::None | InstanceCount::Exactly(_) => clients,
            },
            instances,
            recovery: recovery.filter(|_| instances > 0),
            has_finite_work: false,
            kept_locks: Vec::new(),
            allows_excuses: allows_excuses.unwrap_or(true),
            stamping: stamping.unwrap_or_default(),
            work: self.work.validate(source)?,
            settings: Vec::new(),
            faults: faults.collect::<Result<_, _>>()?,
            random: random.transpose()?,
            nodes,
            without: Vec::new(),
        })
    }
}

impl WorkTable {
    fn validate(self, source: &Source<'_>) -> Result<Workload, ScenarioError> {
        let count = integer_parser(1, RESOURCES_MAX);
        let one_in = integer_parser(0, u64::from(u32::MAX));
        let mut work = Workload::default();
        macro_rules! read {
            ($($field:ident: $parse:expr,)+) => {$(
                let name = concat!("work.", stringify!($field));
                work.$field = source.read(name, self.$field, $parse)?.unwrap_or(work.$field);
            )+};
        }
        read! {
            resources: &count,
            hold: parse_duration_value,
            rest: parse_duration_value,
            long_resources: &count,
            long_hold: parse_duration_value,
            long_one_in: &one_in,
            shared_one_in: &one_in,
            multi_one_in: &one_in,
            slot_one_in: &one_in,
            lead_one_in: &one_in,
            slots: integer_parser(1, 64),
            jobs: integer_parser(0, CLIENTS_MAX),
            shortest_ttl: values::parse_ttl,
            write_takes: parse_duration_value,
        }
        Ok(work)
    }
}

impl RandomTable {
    fn validate(
        self,
        source: &Source<'_>,
        limits: FaultLimits<'_>,
    ) -> Result<RandomFaults, ScenarioError> {
        if self.fault.is_empty() {
            let text = "random needs at least one [[random.fault]]";
            return Err(source.error(&self.every.span(), text));
        }
        let nodes = source.read("random.nodes", self.nodes, |value| {
            VictimCount::parse(value, limits.nodes.len())
        })?;
        let clients = source.read("random.clients", self.clients, |value| {
            limits.parse_client_count(value)
        })?;
        let may_spare = source.read("random.spare", self.spare, parse_boolean)?;
        let faults = self.fault.into_iter();
        let faults = faults.map(|table| FaultTable::validate_weighted(table, source, limits));
        Ok(RandomFaults {
            every: source.read_value("random.every", &self.every, values::parse_fault_interval)?,
            nodes: nodes.unwrap_or(VictimCount::Minority),
            clients: clients.unwrap_or(VictimCount::Number(1)),
            faults: faults.collect::<Result<_, _>>()?,
            may_spare: may_spare.unwrap_or(false),
            spared: BTreeSet::new(),
        })
    }
}

/// Parses the duration of a run, or of its recovery period.
fn parse_period(value: &Value) -> Result<Duration, String> {
    values::parse_unbounded_duration(value).and_then(check_duration)
}

/// Flattens a nested table of settings into dotted names, as `--set` takes them.
fn flatten_settings(
    source: &Source<'_>,
    prefix: &str,
    table: &DeValue<'_>,
    settings: &mut Vec<SettingAssignment>,
) -> Result<(), ScenarioError> {
    for (key, value) in table.as_table().into_iter().flatten() {
        let setting = format!("{prefix}{}", key.get_ref());
        let text = match value.get_ref() {
            DeValue::Table(_) => {
                flatten_settings(source, &format!("{setting}."), value.get_ref(), settings)?;
                continue;
            }
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.as_str().to_owned(),
            DeValue::Float(number) => number.as_str().to_owned(),
            DeValue::Boolean(is) => is.to_string(),
            DeValue::Datetime(_) | DeValue::Array(_) => {
                let setting = redact_rejected(&setting);
                let text = format!("settings.{setting}: must be a string, a number or a boolean");
                return Err(source.error(&value.span(), text));
            }
        };
        if let Some(error) = setting_error(&setting, &text) {
            let is_unknown = matches!(error, SettingsError::Unknown { .. });
            let span = if is_unknown { key.span() } else { value.span() };
            return Err(source.error(&span, format_args!("settings.{error}")));
        }
        settings.push(SettingAssignment {
            setting,
            value: text,
            position: source.position(&value.span()),
            is_binding: false,
        });
    }
    Ok(())
}

/// Returns the error of a single setting, if its name is unknown or its value is malformed. Errors
/// that involve several settings are found later, when all settings are known.
fn setting_error(setting: &str, value: &str) -> Option<SettingsError> {
    let builder = Redlock::builder()
        .nodes(["redis://127.0.0.1"])
        .flag("", setting, value);
    let mistakes = builder.settings().err()?;
    let mut reasons = mistakes.iter().map(SettingsError::reason);
    let is_its_own = |reason: &&SettingsError| {
        matches!(
            reason,
            SettingsError::Unknown { .. } | SettingsError::Malformed { .. }
        )
    };
    reasons.find(is_its_own).cloned()
}
