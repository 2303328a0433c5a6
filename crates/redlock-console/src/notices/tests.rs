use super::*;

#[test]
fn only_the_first_connection_of_a_node_gets_no_notice() {
    let formatter = NoticeFormatter::default();
    for (level, message, is_shown) in [
        (Level::INFO, "node is up", false),
        (Level::WARN, "node has no vote", true),
        (Level::WARN, "node is down", true),
        (Level::INFO, "node is up", true),
        (Level::INFO, "node votes again", true),
    ] {
        let fields = EventFields {
            message: message.to_owned(),
            ..EventFields::default()
        };
        let notice = formatter.node_notice(level, fields);
        assert_eq!(notice.is_some(), is_shown, "{message}");
    }
}
