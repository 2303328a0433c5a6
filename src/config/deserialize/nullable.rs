//! The conversion of any serde format to TOML values. TOML has no `null`, so its own conversion
//! refuses one.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, SeqAccess,
    Unexpected, Visitor,
};
use toml::{Table, Value};

use crate::config::redact::redact_rejected;
use crate::config::sources::is_known_key;

/// Reads a map without its settings that are `null`, at any depth. Holds the map's name and a dot, or
/// nothing at the top level.
pub(super) struct TableVisitor<'a>(pub(super) &'a str);

impl<'de> Visitor<'de> for TableVisitor<'_> {
    type Value = Table;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_unit<E: Error>(self) -> Result<Table, E> {
        Ok(Table::new())
    }

    fn visit_none<E: Error>(self) -> Result<Table, E> {
        self.visit_unit()
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Table, E> {
        let text = redact_rejected(text);
        Err(Error::invalid_type(Unexpected::Str(&text), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Table, A::Error> {
        let mut table = Table::new();
        let mut names = BTreeSet::new();
        while let Some(name) = map.next_key::<String>()? {
            // In YAML, a forgotten dash would otherwise merge two nodes.
            if !names.insert(name.clone()) {
                let name = redact_rejected(&name);
                return Err(Error::custom(format!("duplicate key: `{name}`")));
            }
            let path = format!("{}{name}", self.0);
            if let Some(value) = map.next_value_seed(ValueVisitor(&path))? {
                table.insert(name, value);
            } else if !is_known_key(&path) {
                // With any value, the parser of the settings refuses the key.
                table.insert(name, "".into());
            }
        }
        Ok(table)
    }
}

/// Reads the value of the key with this full name, or `None` for `null`.
#[derive(Clone, Copy)]
struct ValueVisitor<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for ValueVisitor<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueVisitor<'_> {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value of a setting")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Self::Value, D::Error> {
        inner.deserialize_any(self)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Some(value.into()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Some(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        Value::deserialize(value.into_deserializer()).map(Some)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Some(value.into()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Some(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self)? {
            // Skipping a node would change the quorum in silence.
            items.push(item.ok_or_else(|| Error::custom("a list of nodes must not contain null"))?);
        }
        Ok(Some(Value::Array(items)))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let table = TableVisitor(&format!("{}.", self.0)).visit_map(map)?;
        Ok(Some(table.into()))
    }
}
