//! Errors for invalid settings, names and URLs, and the origins of the values.

use std::fmt;
use std::sync::Arc;

/// An invalid setting, name or URL. The error is always on the caller's side; no request was sent.
///
/// Rejected text may be a secret in the wrong place, so the fields `value`, `name` and `path` are
/// for display only. They are *redacted*: `***` replaces all but the first word of a text that is
/// long or may contain a login, unless it is a plain name or path.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum SettingsError {
    /// No node was given.
    #[error(
        "nodes: none given; name at least one Redis master, 3 or 5 independent ones to survive failures"
    )]
    NoNodes,
    /// More nodes were given than the library supports.
    #[error("nodes: {nodes} given, at most {max} are supported")]
    TooManyNodes {
        /// The number of nodes given.
        nodes: usize,
        /// The maximum number of nodes.
        max: usize,
    },
    /// One server is listed twice. Its vote would count twice, and two clients could hold one lock.
    #[error("nodes: {node} is listed twice; every node must be a server of its own")]
    DuplicateNode {
        /// Host and port of the node, or the name that two nodes were given.
        node: String,
    },
    /// A URL that cannot be used. The error never contains the password.
    #[error("nodes: {url}: {problem}; expected {expected}")]
    NodeUrl {
        /// The URL's position in the list, from 1, and its address if the URL could be parsed; never
        /// its credentials.
        url: String,
        /// A description of what is wrong with the URL.
        problem: String,
        /// The expected URL syntax.
        expected: &'static str,
    },
    /// The quorum is too small or too large. It must be at least a majority, or two quorums could
    /// be disjoint. It must not exceed the number of nodes.
    #[error("quorum: {quorum} of {nodes} nodes; must be between {min} (the majority) and {nodes}")]
    Quorum {
        /// The configured quorum.
        quorum: usize,
        /// How many nodes are configured.
        nodes: usize,
        /// The smallest safe quorum, which is the majority.
        min: usize,
    },
    /// A value outside its bounds.
    #[error("{setting}: {value}; must be {bound}")]
    OutOfRange {
        /// Name of the setting.
        setting: &'static str,
        /// The value, redacted.
        value: String,
        /// The values that are allowed.
        bound: String,
    },
    /// A value of the wrong kind, such as a duration without a unit, or text instead of a number.
    #[error("{setting}: {value}; must be {expected}")]
    Malformed {
        /// Name of the setting.
        setting: &'static str,
        /// The value, redacted; `***` for a secret.
        value: String,
        /// The values that are allowed.
        expected: &'static str,
    },
    /// The settings do not meet a requirement that they state. Only
    /// [`Settings::missed_requirements`](crate::Settings::missed_requirements) returns this error.
    #[error("{setting}: {value} is not met, because {figure}; {advice}")]
    MissedRequirement {
        /// Name of the requirement.
        setting: &'static str,
        /// The required value.
        value: String,
        /// What the settings achieve instead.
        figure: String,
        /// The values that would meet the requirements.
        advice: String,
    },
    /// No setting has this name.
    #[error("{name}: no such setting{}", format_suggestion(nearest.as_deref()))]
    Unknown {
        /// The name, redacted.
        name: String,
        /// The setting that was probably meant.
        nearest: Option<String>,
    },
    /// A file has its settings in a `redlock` table inside another table, such as a profile. The
    /// library cannot know which profile applies.
    #[error(
        "[{name}]: only a top-level [redlock] table is read, because the profile in use is not \
         known; move these settings there, or into a file of their own"
    )]
    NestedTable {
        /// The name of the table, such as `default.redlock`, redacted.
        name: String,
    },
    /// A key of a service's own file has the name of a setting, but is outside the `[redlock]` table.
    /// This is an error for `nodes` if there are no other nodes, and in
    /// [`Settings::missed_requirements`](crate::Settings::missed_requirements). Any other such key
    /// gets a [warning](crate::Settings::warnings).
    #[error("{name} is outside the top-level [redlock] table, so locks ignore it. {advice}")]
    Misplaced {
        /// Name of the setting.
        setting: &'static str,
        /// The key with the names of its tables, such as `database.max_takeover`, redacted.
        name: String,
        /// What to do about the key.
        advice: String,
    },
    /// Two mutually exclusive settings were given in one source.
    #[error("{setting}: given together with {other}; must be one of them")]
    Conflict {
        /// Name of the setting.
        setting: &'static str,
        /// Name of the other setting.
        other: &'static str,
    },
    /// A file that cannot be used: the settings file, or a file that a setting names.
    #[error("{setting}: cannot read {path}: {problem}")]
    File {
        /// Name of the setting; `file` for the settings file.
        setting: &'static str,
        /// The path, redacted. That of a missing password or key file is `***` if it may be the
        /// secret itself.
        path: String,
        /// The operating system's error, or the limit that the file violates.
        problem: String,
    },
    /// An environment variable that another setting names is not set, or is not UTF-8.
    #[error("{setting}: the environment variable {variable} is {problem}")]
    Variable {
        /// Name of the setting.
        setting: &'static str,
        /// The name of the variable. A name that is not in upper case may be a password entered by
        /// mistake, so it is replaced by `***` and an explanation.
        variable: String,
        /// A description of what is wrong with the variable.
        problem: &'static str,
    },
    /// The value needs a feature of the crate that was not compiled in.
    #[error("{setting}: {value}: needs the feature `{feature}` of redlock-quorum")]
    FeatureMissing {
        /// Name of the setting.
        setting: &'static str,
        /// The value; for a URL, its number and address.
        value: String,
        /// The feature of the crate.
        feature: &'static str,
    },
    /// A node needs TLS, but the program has only the feature `tls-no-provider`, and has not installed
    /// a crypto provider of rustls.
    #[error(
        "TLS needs a crypto provider; first call \
         `rustls::crypto::aws_lc_rs::default_provider().install_default()`, or enable the feature \
         `tls` of redlock-quorum, which brings ring"
    )]
    NoCryptoProvider,
    /// The file is not TOML.
    #[error("not TOML: {problem}")]
    Syntax {
        /// The parser's message.
        problem: String,
    },
    /// There is no tokio runtime, which the async API needs, or the runtime of the `blocking`
    /// module cannot be started.
    #[error("tokio runtime: {problem}")]
    Runtime {
        /// The problem, and what to do about it.
        problem: String,
    },
    /// A resource name that cannot be used.
    #[error("resource {name:?}: {problem}")]
    Resource {
        /// The name as given, cut after 64 characters.
        name: String,
        /// The rule that the name breaks.
        problem: &'static str,
    },
    /// Wraps another `SettingsError`, and adds where the value was given: a position in a file, an
    /// environment variable or a flag.
    #[error("{origin}: {mistake}")]
    At {
        /// Where the value was given.
        origin: SettingOrigin,
        /// The underlying error; never `At`.
        mistake: Box<SettingsError>,
    },
}

fn format_suggestion(nearest: Option<&str>) -> String {
    nearest.map_or_default(|nearest| format!("; did you mean {nearest}?"))
}

impl SettingsError {
    /// The underlying error: for [`SettingsError::At`], the wrapped error; otherwise this error
    /// itself.
    #[must_use]
    pub fn reason(&self) -> &Self {
        if let Self::At { mistake, .. } = self {
            mistake
        } else {
            self
        }
    }

    /// Where the value was given; `None` for values set in code and for defaults.
    #[must_use]
    pub fn origin(&self) -> Option<&SettingOrigin> {
        if let Self::At { origin, .. } = self {
            Some(origin)
        } else {
            None
        }
    }

    /// The name of the setting; empty if the error is not about a single setting.
    #[must_use]
    pub fn setting(&self) -> &str {
        match self.reason() {
            Self::NoNodes
            | Self::TooManyNodes { .. }
            | Self::DuplicateNode { .. }
            | Self::NodeUrl { .. } => "nodes",
            Self::Quorum { .. } => "quorum",
            Self::OutOfRange { setting, .. }
            | Self::Malformed { setting, .. }
            | Self::MissedRequirement { setting, .. }
            | Self::Misplaced { setting, .. }
            | Self::Conflict { setting, .. }
            | Self::File { setting, .. }
            | Self::FeatureMissing { setting, .. }
            | Self::Variable { setting, .. } => setting,
            Self::Unknown { name, .. } => name,
            Self::Resource { .. } => "resource",
            Self::At { .. }
            | Self::NestedTable { .. }
            | Self::NoCryptoProvider
            | Self::Syntax { .. }
            | Self::Runtime { .. } => "",
        }
    }

    /// Attaches the origin of the value. Does nothing if the error already has an origin. Also does
    /// nothing for defaults and for values set in code.
    pub(crate) fn with_origin(self, origin: &SettingOrigin) -> Self {
        if matches!(origin, SettingOrigin::Default | SettingOrigin::Code) || self.origin().is_some()
        {
            return self;
        }
        Self::At {
            origin: origin.clone(),
            mistake: Box::new(self),
        }
    }
}

/// The source from which a setting got its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingOrigin {
    /// The setting was not set, and has its default.
    #[default]
    Default,
    /// A method of the builder set the value.
    Code,
    /// A settings file set the value.
    File {
        /// The path as given.
        path: Arc<str>,
        /// The line number, starting at 1.
        line: usize,
        /// The column in characters, starting at 1.
        column: usize,
    },
    /// An environment variable set the value.
    Environment {
        /// Name of the variable.
        variable: Arc<str>,
    },
    /// A command-line flag set the value.
    Flag {
        /// The flag as the program spells it.
        flag: Arc<str>,
    },
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Code => f.write_str("code"),
            Self::File { path, line, column } => write!(f, "{path}:{line}:{column}"),
            Self::Environment { variable } => f.write_str(variable),
            Self::Flag { flag } => f.write_str(flag),
        }
    }
}
