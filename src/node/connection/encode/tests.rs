use super::*;

/// redis-rs encodes the same command alike.
#[test]
fn commands_are_encoded_as_redis_rs_would() {
    for number in [0, 9, 10, 99, 1_800_000_000_000_000, u64::MAX] {
        let mut ours = Vec::new();
        push_command_header(&mut ours, 3);
        "ECHO".encode(&mut ours);
        "ä\r\n".encode(&mut ours);
        number.encode(&mut ours);
        assert_eq!(
            ours,
            redis::cmd("ECHO")
                .arg("ä\r\n")
                .arg(number)
                .get_packed_command(),
            "{number}"
        );
    }
}
