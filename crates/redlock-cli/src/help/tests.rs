#![cfg(feature = "lab")]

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
