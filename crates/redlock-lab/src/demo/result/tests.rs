use super::*;

/// Consecutive critical sections. `read` has the counter value that each of them read.
fn counted(read: &[u64], growth: u64) -> CounterHistory {
    let raises = (0..).zip(read).map(|(at, read)| Increment {
        acquired_at: at,
        ended_at: at,
        read: *read,
    });
    CounterHistory::new(raises.collect(), growth)
}

#[test]
fn lost_increments_extra_increments_and_stale_reads_are_reported_as_anomalies() {
    let table: [(&[u64], u64, &[&str]); 5] = [
        (&[0, 1, 2], 3, &[]),
        (
            &[0, 1, 1],
            2,
            &["lost updates", "in 1 cases, a worker did not read"],
        ),
        (&[0, 1, 2], 1, &["and 2 of the increments were lost"]),
        (&[0, 1, 2], 4, &["is 1 higher"]),
        (&[0, 0], 2, &["in 1 cases, a worker did not read"]),
    ];
    for (read, growth, expected) in table {
        let wrong = counted(read, growth).anomalies();
        assert_eq!(wrong.len(), expected.len(), "{read:?}: {wrong:?}");
        for (wrong, expected) in wrong.iter().zip(expected) {
            assert!(wrong.contains(expected), "{read:?}: {wrong}");
        }
    }
    assert_eq!(counted(&[0, 0, 1], 2).written_twice, 1);
}
