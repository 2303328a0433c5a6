use super::*;

fn table() -> Table {
    let mut table = Table::new(&["NODE", "ROLE", "CLOCK"]);
    for node in ["a:1", "bbbbb:22"] {
        let cells = [node, "master", "+1 ms"].map(|cell| (cell.to_owned(), Tone::Plain));
        table.row(cells.to_vec());
    }
    table
}

fn terminal(width: usize) -> Medium {
    Medium::Terminal {
        width,
        colours: Colours::Shown,
    }
}

/// Removes the colours from a text.
fn bare(text: &str) -> String {
    let mut bare = String::new();
    let mut parts = text.split("\u{1b}[");
    bare.push_str(parts.next().unwrap_or_default());
    parts.for_each(|part| bare.push_str(part.split_once('m').map_or("", |(_, rest)| rest)));
    bare
}

#[test]
fn a_table_is_aligned_on_a_terminal_and_tab_separated_elsewhere() {
    let wide = table().render(terminal(80));
    assert_eq!(
        bare(&wide),
        "NODE      ROLE    CLOCK\na:1       master  +1 ms\nbbbbb:22  master  +1 ms\n"
    );
    assert!(wide.contains('\u{1b}'), "with a header that stands out");
    assert_eq!(
        table().render(Medium::Pipe),
        "NODE\tROLE\tCLOCK\na:1\tmaster\t+1 ms\nbbbbb:22\tmaster\t+1 ms\n"
    );
}

#[test]
fn a_table_that_is_too_wide_is_split_and_repeats_its_first_column() {
    let narrow = bare(&table().render(terminal(20)));
    let expected = "NODE      ROLE\na:1       master\nbbbbb:22  master\n\n\
                        NODE      CLOCK\na:1       +1 ms\nbbbbb:22  +1 ms\n";
    assert_eq!(narrow, expected);
    // On a terminal narrower than any column everything is still shown.
    assert_eq!(bare(&table().render(terminal(1))), expected);
}

/// The bug: each line contained one word.
#[test]
fn unknown_terminal_size_uses_a_default() {
    assert_eq!(
        (
            width_or_default(0),
            width_or_default(1),
            width_or_default(132)
        ),
        (80, 1, 132)
    );
}

#[test]
fn text_is_wrapped_only_on_a_terminal() {
    let filled = terminal(14).fill("- ", "one two three four");
    assert_eq!(filled, "- one two\n    three four");
    assert_eq!(
        Medium::Pipe.fill("- ", "one two three four"),
        "- one two three four"
    );
    let lines = terminal(14).lines("it: ", "one two three\n  four five six\nseven");
    assert_eq!(lines, "it: one two\n    three\n  four five\n    six\nseven");
    assert_eq!(Medium::Pipe.lines("it: ", "one\n  two"), "it: one\n  two");
}

/// A command that is cut after `env` prints the environment, and its rest acts on other nodes.
#[test]
fn backticks_in_an_owner_or_a_name_do_not_let_a_command_be_wrapped() {
    for text in ["a b", "a `b", "a` b", "a `", r"a b\"] {
        let command = format!("`env A= redlock break {} --yes`", crate::quote(text));
        let filled = terminal(10).fill("", &format!("{text} holds it; {command} removes it"));
        assert!(
            filled.ends_with(&format!("{command}\n    removes\n    it")),
            "{filled}"
        );
    }
}

#[test]
fn percentiles_use_the_nearest_rank_without_interpolation() {
    let values = || (1..=200).rev().map(Duration::from_millis);
    for (percent, millis) in [(0, 1), (50, 100), (99, 198), (100, 200)] {
        assert_eq!(
            percentile(values(), percent),
            Some(Duration::from_millis(millis)),
            "{percent}"
        );
    }
    assert_eq!(percentile([], 50), None);
}

#[test]
fn markup_in_element_text_is_escaped() {
    assert_eq!(
        escaped("\"a\" < b & c\u{1b}\n"),
        "&quot;a&quot; &lt; b &amp; c  "
    );
}

#[test]
fn durations_are_formatted_with_a_unit_that_fits_their_magnitude() {
    let table = [
        (Duration::ZERO, "0 s"),
        (Duration::from_nanos(180_400), "180 µs"),
        (Duration::from_micros(1_234), "1.23 ms"),
        (Duration::from_micros(12_340), "12.3 ms"),
        (Duration::from_micros(123_400), "123 ms"),
        (Duration::from_millis(18_240), "18.2 s"),
        (Duration::from_millis(3_723_900), "1h 2m 3s"),
    ];
    for (duration, text) in table {
        assert_eq!(short(duration), text);
    }
}
