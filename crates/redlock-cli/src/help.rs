//! The layout of `redlock --help`, which groups the subcommands by purpose.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 5] = [
    ("Use locks", &["run", "elect", "serve"]),
    (
        "Inspect and break locks",
        &["list", "inspect", "leader", "break"],
    ),
    (
        "Set up and maintain nodes",
        &["config", "init", "doctor", "tune", "members", "nodes"],
    ),
    ("Develop and test", &["dev", "demo", "chaos", "bench"]),
    (
        "Manual and shell integration",
        &["docs", "man", "completions"],
    ),
];

/// How to read the pages that messages name.
pub(crate) const MANUAL: &str = "To read a page that a message names: redlock docs PAGE [SECTION]";

/// Replaces clap's alphabetical list of subcommands with the grouped list.
pub(crate) fn group_subcommands(command: Command) -> Command {
    let heading = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (purpose, names) in GROUPS {
        let _ = writeln!(text, "\n{heading}{purpose}:{heading:#}");
        // Without the feature `lab`, some of the names have no subcommand.
        for subcommand in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let name = subcommand.get_name();
            let about = subcommand.get_about().cloned().unwrap_or_default();
            let _ = writeln!(text, "  {literal}{name:11}{literal:#}  {about}");
        }
    }
    let _ = write!(
        text,
        "\n{heading}Options:{heading:#}\n{{options}}{{after-help}}\n\n{MANUAL}"
    );
    command.help_template(text)
}

#[cfg(all(test, feature = "lab"))]
mod tests {

    use super::*;

    #[test]
    fn each_subcommand_has_one_help_group_and_a_summary_within_80_columns() {
        let tool = crate::build_clap_command();
        let shown = tool.get_subcommands().filter(|one| !one.is_hide_set());
        let shown: Vec<_> = shown.map(Command::get_name).collect();
        let mut named = GROUPS.map(|(_, names)| names).concat();
        named.sort_unstable();
        assert_eq!(named, shown);
        let help = tool.clone().render_help().to_string();
        let rows = help.lines().take_while(|line| *line != "Options:");
        rows.for_each(|row| assert!(row.len() <= 80, "{row}"));
    }
}
