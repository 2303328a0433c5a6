use super::*;

#[test]
fn a_secret_is_masked_in_debug_output() {
    assert_eq!(format!("{:?}", Secret::new("hunter2".into())), "***");
}
