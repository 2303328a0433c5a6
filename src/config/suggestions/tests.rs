use crate::Redlock;

#[test]
fn a_near_miss_gets_a_suggestion() {
    for (name, expected) in [
        (
            "drift",
            "; did you mean clock_drift_factor or clock_drift_floor?",
        ),
        ("drift-factor", "; did you mean clock_drift_factor?"),
        ("timeout", "; did you mean node_timeout or connect_timeout?"),
        ("Retries", "; did you mean retry.attempts?"),
        ("prefix", "; did you mean key_prefix?"),
        ("max", ""),
        ("colour", ""),
        ("", ""),
    ] {
        let builder = Redlock::builder().nodes(["redis://a"]);
        let errors = builder.flag("--set", name, "1").settings().unwrap_err();
        let message = errors[0].reason().to_string();
        assert_eq!(message, format!("{name}: no such setting{expected}"));
    }
}
