use super::super::findings::Severity;
use super::*;

#[test]
fn a_high_client_count_is_a_note_and_80_percent_of_the_limit_is_a_problem() {
    let table = [
        (79, Some(100), None),
        (80, Some(100), Some(Severity::Problem)),
        (2399, None, None),
        (2400, None, Some(Severity::Note)),
        (2400, Some(10_000), Some(Severity::Note)),
        (8000, Some(10_000), Some(Severity::Problem)),
    ];
    for (clients, allowed, expected) in table {
        let severity = check_client_count("a", clients, allowed).map(|finding| finding.severity);
        assert_eq!(severity, expected, "{clients} of {allowed:?}");
    }
}
