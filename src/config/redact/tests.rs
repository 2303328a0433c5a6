use super::*;

#[test]
fn typos_and_paths_stay_whole_and_other_text_keeps_its_first_word() {
    for whole in [
        "",
        "0,01",
        "redis.local:6379",
        "dangerous_no_restart_gard",
        "/etc/redlock/größe.tom",
        r"C:\redlock\settings.tom",
        "/srv/my app (1)/redlock.toml",
    ] {
        assert_eq!(redact_rejected(whole), whole);
    }
    for (text, expected) in [
        ("redis.local:63790", "redis.local:***"),
        ("redis://:p@a", "redis:***"),
        ("https://a/b.toml", "https:***"),
        ("password=p", "password=***"),
        ("mysql -pWintry-Falcon7", "mysql ***"),
        ("secret@host", "***"),
        ("host,password=a.key", "***"),
    ] {
        assert_eq!(redact_rejected(text), expected);
    }
}

#[test]
fn quotes_and_line_breaks_hide_no_path_and_reveal_no_secret() {
    for wrapping in ["\"TEXT\"", "'TEXT'", "TEXT\r", "\"TEXT\"\r\n", " TEXT "] {
        for path in ["/usr/local/bin/nightly-report", "production-locks.toml"] {
            let wrapped = wrapping.replace("TEXT", path);
            assert_eq!(redact_rejected(&wrapped), wrapped);
        }
        for secret in [
            "wintry.falcon.seven",
            "wintry/falcon/seven",
            "/q3Zr/x8Lw/p0Tt5kQe",
        ] {
            let redacted = redact_rejected(&wrapping.replace("TEXT", secret));
            assert_eq!(redacted.trim(), HIDDEN, "{wrapping:?}");
        }
    }
}

#[test]
fn the_path_of_a_secret_is_shown_only_if_it_cannot_be_the_secret() {
    let directory = tempfile::tempdir().unwrap();
    let base = directory.path();
    std::fs::create_dir(base.join("My Secrets")).unwrap();
    for path in [
        "My Secrets/PASSWORD",
        "/unmounted/password",
        "client.key",
        r"C:\secrets\password",
    ] {
        assert_eq!(redact_secret_path(base, Path::new(path)), path);
    }
    for secret in [
        "hunter2",
        "/q3Zr/x8Lw",
        "../q3Zr",
        "a.b c",
        "My Secrets/redis://:p@a",
        "My Secrets/unix:/s?pass=p",
    ] {
        assert_eq!(redact_secret_path(base, Path::new(secret)), HIDDEN);
    }
}
