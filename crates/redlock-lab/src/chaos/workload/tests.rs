use super::*;

#[test]
fn a_random_ttl_lies_between_the_shortest_and_the_longest_ttl() {
    let mut rng = Random::new(1);
    let longest = Duration::from_secs(20);
    for _ in 0..1000 {
        let drawn = draw_ttl(longest / 100, longest, &mut rng);
        assert!(longest / 100 <= drawn && drawn <= longest, "{drawn:?}");
    }
}
