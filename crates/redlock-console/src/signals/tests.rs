use super::*;

#[test]
fn ignored_signals_are_read_from_the_status_file() {
    let ignored = parse_ignored_mask(
        "Name:\tredlock\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n",
    );
    assert_eq!(ignored & signal_mask_bit(Signal::HUP), 1);
    assert_eq!(ignored & signal_mask_bit(Signal::INT), 0);
    assert_eq!(parse_ignored_mask("anything else"), 0);
}
