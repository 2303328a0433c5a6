use super::*;

/// What servers answer to a login, and what is told of it.
#[test]
fn no_error_of_a_login_repeats_a_password() {
    let table = [
        // Redis 7 and Redis 5.
        (
            "ERR unknown command 'AUTH', with args beginning with: 'locks' 'hunter2' ",
            "refused: unknown command",
        ),
        (
            "ERR unknown command `AUTH`, with args beginning with: `locks`, `h`, ",
            "refused: unknown command",
        ),
        ("ERR no user locks:hunter2", "refused: it refuses the login"),
        ("DENIED \"hunter2\"", "refused: it refuses the login"),
        (
            "WRONGPASS invalid username-password pair or user is disabled.",
            "authentication failed: invalid username-password pair or user is disabled; check the user \
                 and password of this node",
        ),
        (
            "ERR max number of clients reached",
            "it has too many clients; raise `maxclients`, or see who keeps so many connections open",
        ),
    ];
    for (said, told) in table {
        let reply = redis::parse_redis_value(format!("-{said}\r\n").as_bytes()).unwrap();
        assert_eq!(
            login_failure(reply.extract_error().unwrap_err()).to_string(),
            told,
            "{said}"
        );
    }
}
