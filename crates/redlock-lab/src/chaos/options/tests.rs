use clap::{Args as _, Command, FromArgMatches as _};

use super::*;

/// Settings alone do not repeat a plain run, whose store also ignores fencing tokens.
#[test]
fn the_command_of_a_plain_run_repeats_the_comparison() {
    let line = ["chaos", "--against-plain", "--set", "ttl=2s"];
    let matches = Args::augment_args(Command::new("chaos")).get_matches_from(line);
    let mut args = Args::from_arg_matches(&matches).unwrap();
    let scenario = Scenario::of_text("about = 'x'\nduration = '9s'");
    for (variant, end) in [
        (Variant::Plain, "--seed 1 --against-plain --set ttl=2s"),
        (Variant::Ours, "--seed 1 --set ttl=2s"),
    ] {
        args.variant = variant;
        let command = args.repeat_command(&NodeSource::Local, &scenario, 1);
        assert!(command.ends_with(end), "{command}");
    }
}
