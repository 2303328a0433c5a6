use super::*;

#[test]
fn a_period_adds_to_each_column_the_fraction_that_it_covers() {
    let scale = TimeAxis::new(0, 64);
    let mut columns = vec![0.0; 8];
    for (from, until) in [(12, 32), (62, 900), (40, 40)] {
        scale.add_period_to_columns(&mut columns, from, until);
    }
    assert_eq!(columns, [0.0, 0.5, 1.0, 1.0, 0.0, 0.0, 0.0, 0.25]);
    assert_eq!([0, 8, 900].map(|time| scale.column(time, 8)), [0, 1, 7]);
}
