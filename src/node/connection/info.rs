//! The fields of the reply to `INFO`.

/// The names of the field with the server's mode (`standalone`, `cluster`, `sentinel`). Valkey 8 and later
/// use the second name, unless configured to be more compatible with Redis.
pub(crate) const MODES: [&str; 2] = ["redis_mode", "server_mode"];
/// The mode of a member of a cluster.
pub(crate) const CLUSTER: &str = "cluster";

/// The lines of the answer to `INFO`. Some of two hundred fields are read, so that searching for them costs less than a map.
pub(crate) struct Info<'a>(Vec<&'a str>);

impl<'a> Info<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self(text.lines().collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        let line = self.0.iter().find(|line| {
            // The colon first, because that rules out nearly all lines.
            line.as_bytes().get(name.len()) == Some(&b':') && line.starts_with(name)
        })?;
        Some(line[name.len() + 1..].trim_ascii_end())
    }

    /// Empty where the server does not report the field.
    pub(crate) fn text(&self, name: &str) -> &'a str {
        self.get(name).unwrap_or_default()
    }

    /// 0 where the server does not report the field.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// The server's mode, by either of its names.
    pub(crate) fn mode(&self) -> Option<&'a str> {
        MODES.into_iter().find_map(|name| self.get(name))
    }
}
