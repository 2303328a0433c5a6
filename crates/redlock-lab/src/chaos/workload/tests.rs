use super::*;

#[test]
fn leases_last_from_the_shortest_ttl_to_that_of_the_settings() {
    let mut rng = Random::new(1);
    let longest = Duration::from_secs(20);
    for _ in 0..1000 {
        let drawn = draw_ttl(longest / 100, longest, &mut rng);
        assert!(longest / 100 <= drawn && drawn <= longest, "{drawn:?}");
    }
}
