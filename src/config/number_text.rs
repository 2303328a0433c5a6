//! A whole number that is not written as a TOML integer.

use std::str::FromStr;

/// Parses a whole number, which may have a fraction of zero. Templates such as Helm's `toToml` write 4
/// as 4.0.
pub fn parse_whole_number<T: FromStr>(text: &str) -> Option<T> {
    text.parse::<f64>().ok()?.to_string().parse().ok()
}
