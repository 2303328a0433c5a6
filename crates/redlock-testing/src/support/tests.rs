use super::*;

/// A seed from a released version's report reproduces its faults only if these numbers stay the
/// same.
#[test]
fn seeded_sequence_is_stable_across_versions() {
    let mut random = Random::new(7);
    let rolls: Vec<u64> = (0..5).map(|_| random.below(1000)).collect();
    assert_eq!(rolls, [389, 16, 900, 582, 452]);
    for _ in 0..1000 {
        let share = random.f64_between(0.5, 0.75);
        assert!(random.below(5) < 5 && (0.5..0.75).contains(&share));
    }
}
