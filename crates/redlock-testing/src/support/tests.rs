use super::*;

/// The faults of a released report depend on these numbers.
#[test]
fn a_seed_decides_all_numbers_for_good() {
    let mut random = Random::new(7);
    let rolls: Vec<u64> = (0..5).map(|_| random.below(1000)).collect();
    assert_eq!(rolls, [389, 16, 900, 582, 452]);
    for _ in 0..1000 {
        let share = random.f64_between(0.5, 0.75);
        assert!(random.below(5) < 5 && (0.5..0.75).contains(&share));
    }
}
