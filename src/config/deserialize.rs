//! Serde support for embedding the settings in a service's own configuration.

mod nullable;

use serde::de::{Deserialize, Deserializer, Error};

use self::nullable::TableVisitor;
use super::RedlockBuilder;
use super::sources::parse_embedded;

/// Deserializes a table with the settings of `redlock.example.toml`, from any serde format.
/// A setting that is `null` counts as absent. Relative paths are resolved against the working directory.
///
/// # Examples
///
/// ```
/// #[derive(serde::Deserialize)]
/// struct Config {
///     port: u16,
///     redlock: redlock_quorum::RedlockBuilder,
/// }
///
/// # fn main() -> Result<(), serde_json::Error> {
/// let config: Config =
///     serde_json::from_str(r#"{ "port": 80, "redlock": { "nodes": ["redis://10.0.0.1"], "ttl": "5s" } }"#)?;
/// # let _ = (config.port, config.redlock);
/// # Ok(())
/// # }
/// ```
impl<'de> Deserialize<'de> for RedlockBuilder {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // With `deserialize_map`, the format itself would reject a URL, and repeat its password.
        let table = deserializer.deserialize_any(TableVisitor(""))?;
        // Convert the table to TOML text, so that the parser for settings files can be reused.
        let builder = parse_embedded(&table.to_string());
        if builder.errors.is_empty() {
            return Ok(builder);
        }
        Err(D::Error::custom(
            builder
                .errors
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("; "),
        ))
    }
}

#[cfg(test)]
mod tests;
