use super::*;

#[test]
fn urls_keep_their_password_on_the_way_through_a_proxy() {
    let proxy = SocketAddr::from(([127, 0, 0, 1], 4321));
    assert_eq!(
        url_via_proxy("redis://10.0.0.1", proxy).unwrap(),
        "redis://127.0.0.1:4321"
    );
    assert_eq!(
        url_via_proxy("redis://me:p%40ss@db.example:7000/3", proxy).unwrap(),
        "redis://me:p%40ss@127.0.0.1:4321/3"
    );
}

#[test]
fn wrong_urls_are_refused_without_repeating_their_password() {
    for url in [
        "",
        "rediss://:secret@10.0.0.1",
        "redis:///0",
        "redis://:secret@",
        "10.0.0.1",
    ] {
        let error = RemoteNodes::new([url]).unwrap_err().to_string();
        assert!(!error.contains("secret"), "{error}");
    }
}
