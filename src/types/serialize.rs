//! Serde helpers that serialize values in the format of the CLI's `--json` output.

use std::fmt::Display;
use std::time::Duration;

use serde::{Serialize as _, Serializer};

pub(crate) fn text<T: Display, S: Serializer>(
    value: &Option<T>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    value
        .as_ref()
        .map(ToString::to_string)
        .serialize(serializer)
}

pub(crate) fn millis<S: Serializer>(
    value: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    value
        .map(|value| value.as_secs_f64() * 1e3)
        .serialize(serializer)
}
