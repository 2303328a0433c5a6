#![cfg(feature = "lab")]

use super::*;

#[test]
fn the_table_names_only_subcommands_that_exist() {
    let mut tool = crate::build_clap_command();
    // Panics if the clap definition is inconsistent.
    tool.build();
    for name in TABLE
        .iter()
        .flat_map(|row| row.per_subcommand)
        .flat_map(|(subcommands, _)| *subcommands)
    {
        let found = name
            .split(' ')
            .try_fold(&tool, |command, name| command.find_subcommand(name));
        assert!(found.is_some_and(|found| !found.is_hide_set()), "{name}");
    }
}
