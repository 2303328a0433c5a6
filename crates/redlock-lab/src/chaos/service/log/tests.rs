use super::*;

#[test]
fn a_failed_check_is_summarized_by_its_message_and_not_by_a_backtrace() {
    let frames = "   0: shop::main\n             at ./src/main.rs:7:5\n  44: _start";
    let panic = "thread 'main' panicked at src/main.rs:7:5:\nsold twice";
    let omitted =
        "note: Some details are omitted, run with `RUST_BACKTRACE=full` for a verbose backtrace.";
    let hint = "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace";
    for output in [
        format!("sold twice\n\nStack backtrace:\n{frames}"),
        format!("{panic}\nstack backtrace:\n{frames}\n{omitted}"),
        format!("{panic}\n{hint}"),
        format!("retrying\nstack backtrace:\n{frames}\nsummary:\n  sold twice"),
    ] {
        let mut log = ServiceLog {
            check: Some(CheckOutcome::Failed("exited with code 1".to_owned())),
            ..ServiceLog::default()
        };
        for text in output.lines().map(str::to_owned) {
            log.handle_output(Source::Check, OutputLine { at: 0, text });
        }
        let summary = log.check_failure().unwrap();
        assert_eq!(summary, "the check failed: sold twice", "{output}");
    }
}
