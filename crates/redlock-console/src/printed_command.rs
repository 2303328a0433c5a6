//! The `redlock` command lines that messages suggest.
//!
//! A user pastes such a command into another shell, whose directory and variables may select other
//! nodes or another prefix. The command therefore repeats the sources of this process's settings,
//! and clears the variables that could redirect it.

use std::env;
use std::path::{self, Path};

use redlock_quorum::{Setting, SettingOrigin, Settings};

use crate::redact::HIDDEN;
use crate::settings::{FILE_VARIABLE, NodeArgs};
use crate::shell_quote::quote;

/// The settings that decide which keys a lock's name stands for.
const SELECTING: [&str; 3] = ["nodes", "next_nodes", "key_prefix"];

/// The settings that are not repeated: passwords, requirements, and those that only concern holding a
/// lock.
const OMITTED: [&str; 10] = [
    "password",
    "sentinel_password",
    "fencing",
    "keep_alive",
    "max_hold",
    "max_wait",
    "owner",
    "max_takeover",
    "tolerated_outage",
    "tolerated_failures",
];

/// The words that make a command act on this process's nodes and prefix.
#[derive(Clone, Debug, Default)]
pub struct CommandTarget {
    /// Assignments such as `REDLOCK_NODES=`. An empty variable counts as not set.
    variables: Vec<String>,
    options: Vec<String>,
    lacks_password: bool,
}

impl CommandTarget {
    /// Creates the target of `settings`, which were loaded from `args`.
    pub fn new(args: &NodeArgs, settings: &Settings) -> Self {
        let mut target = Self {
            lacks_password: args.option_value("password").is_some(),
            ..Self::default()
        };
        match args.file() {
            Some(file) => target.push_option("--config", &absolute(&file)),
            None => target.variables.push(format!("{FILE_VARIABLE}=")),
        }
        for setting in Setting::all().filter(|setting| !OMITTED.contains(&setting.name())) {
            let name = setting.name();
            match value_to_repeat(setting, args, settings) {
                // `--set` would trim the value.
                Some(value) if value.trim() != value => target.push_variable(setting, &value),
                Some(urls) if name.ends_with("nodes") && urls.contains(HIDDEN) => {
                    target.lacks_password = true;
                    target.push_option("--set", &format!("{name}={}", without_masks(&urls)));
                }
                Some(value) => target.push_option("--set", &format!("{name}={value}")),
                None if SELECTING.contains(&name) => target.push_variable(setting, ""),
                None => {}
            }
        }
        target
    }

    fn push_variable(&mut self, setting: &Setting, value: &str) {
        self.variables
            .push(quote(&format!("{}={value}", setting.variable())));
    }

    fn push_option(&mut self, option: &str, value: &str) {
        self.options.push(format!("{option} {}", quote(value)));
    }

    /// Formats a command in backticks. `subcommand` includes its own options, as in
    /// `break --readers`, and `lock` is the name of the lock that it needs, if any.
    pub fn command(&self, subcommand: &str, lock: Option<&str>) -> String {
        // Unlike bare assignments, `env` works in every shell, and behind `sudo` or `timeout`.
        let mut words = vec!["env".to_owned()];
        words.extend_from_slice(&self.variables);
        words.push(format!("redlock {subcommand}"));
        words.extend_from_slice(&self.options);
        if lock.is_some_and(|name| name.starts_with('-')) {
            words.push("--".to_owned());
        }
        words.extend(lock.map(quote));
        let command = words.join(" ");
        if self.lacks_password {
            format!(
                "`{command}` (first export the nodes' password as REDLOCK_PASSWORD, or put \
                 differing passwords into the URLs)"
            )
        } else {
            format!("`{command}`")
        }
    }
}

/// Returns the value of a setting, unless it comes from the file or is the default.
fn value_to_repeat(setting: &Setting, args: &NodeArgs, settings: &Settings) -> Option<String> {
    let name = setting.name();
    let variable = env::var(setting.variable()).ok();
    let variable = variable.filter(|value| !value.is_empty());
    let variable = variable.map(|value| value.trim_end_matches(['\r', '\n']).to_owned());
    let given = args.option_value(name).or(variable);
    let Some((_, shown, origin)) = settings.effective().find(|(one, ..)| one.name() == name) else {
        // An empty prefix or list is not shown, but overrides that of the file.
        return given.filter(|_| SELECTING.contains(&name));
    };
    if matches!(origin, SettingOrigin::Default | SettingOrigin::File { .. }) {
        return None;
    }
    // The library masks more than passwords: also the name of a password's file or variable, and
    // it shows a login in each URL even if that comes from other settings.
    match given {
        Some(file) if name.ends_with("_file") => Some(absolute(Path::new(&file))),
        Some(variable) if name.ends_with("_env") => Some(variable),
        Some(urls) if name.ends_with("nodes") && !may_have_password(&urls) => Some(one_line(&urls)),
        Some(_) | None => Some(shown),
    }
}

/// Joins the lines of a node list. A line may already end with a comma, and two commas would be an
/// empty entry, or an empty host of a Sentinel URL.
fn one_line(urls: &str) -> String {
    let lines = urls.lines().map(|line| line.trim().trim_matches(','));
    let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
    lines.join(",")
}

/// A valid URL can have a password only before an `@`, or in the parameter `pass`. The other
/// parameters are listed, because that name can be percent-encoded.
fn may_have_password(urls: &str) -> bool {
    let parameters = urls.split('?').skip(1).flat_map(|query| query.split('&'));
    let mut names = parameters.filter_map(|it| Some(it.split_once('=')?.0));
    urls.contains('@') || names.any(|name| !["db", "protocol", "user"].contains(&name))
}

/// Removes the masked passwords from URLs, so that another setting can supply the password.
fn without_masks(urls: &str) -> String {
    urls.replace(&format!("//:{HIDDEN}@"), "//")
        .replace(&format!(":{HIDDEN}@"), "@")
        .replace(&format!("pass={HIDDEN}"), "")
}

/// Symbolic links are kept, because a deploy may replace their targets.
fn absolute(file: &Path) -> String {
    let absolute = path::absolute(file).unwrap_or_else(|_| file.to_owned());
    absolute.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_login_or_the_parameter_pass_counts_as_a_password() {
        for (urls, expected) in [
            ("redis://a,redis://b?protocol=3", false),
            ("unix:///a&b?db=1&user=cron&protocol=3,unix:///c", false),
            ("redis://a?,redis://b?protocol=3&", false),
            ("redis://a,redis://:secret@b", true),
            ("unix:///a?db=1&pass=secret", true),
            ("unix:///a?db=1,unix:///b?%70ass=secret", true),
        ] {
            assert_eq!(may_have_password(urls), expected, "{urls}");
        }
    }

    #[test]
    fn a_node_list_of_several_lines_is_joined_without_empty_entries() {
        for (lines, expected) in [
            ("redis://a\nredis://b", "redis://a,redis://b"),
            ("redis://a,\r\n\nredis://b,\n", "redis://a,redis://b"),
            ("redis+sentinel://a,\n  b/main", "redis+sentinel://a,b/main"),
        ] {
            assert_eq!(one_line(lines), expected);
        }
    }
}
