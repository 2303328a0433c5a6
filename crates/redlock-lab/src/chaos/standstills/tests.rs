use super::*;

#[test]
fn standstills_count_neither_for_a_period_nor_towards_a_deadline() {
    let standstills = Standstills(vec![10..20, 30..50]);
    for (period, running) in [(0..10, 10), (0..21, 11), (15..25, 5), (5..60, 25)] {
        let running = Duration::from_nanos(running);
        assert_eq!(standstills.running_time(&period), running);
        assert_eq!(standstills.deadline(period.start, running), period.end);
    }
    for (start, end) in [(32, 40), (40, 32)] {
        assert_eq!(standstills.running_time(&(start..end)), Duration::ZERO);
    }
}

#[test]
fn only_a_much_delayed_beat_is_a_standstill() {
    const MS: u64 = 1_000_000;
    let mut beats = Beats::default();
    for time in [5_000, 5_020, 5_139, 5_259, 5_260] {
        beats.handle_beat(time * MS);
    }
    assert_eq!(beats.unreported, vec![5_159 * MS..5_259 * MS; 1]);
}
