use super::*;

/// Tests of the servers' replies to a login, and of the resulting errors.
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
    for (said, expected) in table {
        let reply = redis::parse_redis_value(format!("-{said}\r\n").as_bytes()).unwrap();
        assert_eq!(
            login_failure(reply.extract_error().unwrap_err()).to_string(),
            expected,
            "{said}"
        );
    }
}

/// The bug: the client subscribed on such a connection, and mistook the messages for replies.
#[tokio::test]
async fn a_resp3_login_fails_if_the_server_answers_hello_in_resp2() {
    let (mut ours, mut server) = tokio::io::duplex(1024);
    let reply = b"*2\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n";
    server.write_all(reply).await.unwrap();
    let failure = send_hello(&mut ours, &Login::new("secret"))
        .await
        .unwrap_err();
    assert_eq!(
        failure.to_string(),
        "refused: the server does not speak RESP3"
    );
}
