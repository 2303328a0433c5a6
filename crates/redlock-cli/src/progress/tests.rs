use super::*;

#[test]
fn progress_bar_stops_at_full_width() {
    let seconds = Duration::from_secs;
    assert_eq!(
        format_bar_line(seconds(5), seconds(10), "7 locks"),
        format!(
            "[{}{}] 5.0 s of 10s, 7 locks",
            "=".repeat(15),
            " ".repeat(15)
        )
    );
    assert!(
        format_bar_line(seconds(20), seconds(10), "").starts_with(&format!("[{}]", "=".repeat(30)))
    );
}
