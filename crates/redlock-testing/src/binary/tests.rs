use super::*;

#[test]
fn a_name_is_looked_for_on_the_path_and_a_path_is_taken_as_it_is() {
    let path = OsStr::new("/nonexistent:/bin");
    assert_eq!(
        resolve_executable(Path::new("sh"), path),
        Some(PathBuf::from("/bin/sh"))
    );
    assert_eq!(
        resolve_executable(Path::new("/bin/sh"), OsStr::new("")),
        Some(PathBuf::from("/bin/sh"))
    );
    assert_eq!(
        resolve_executable(Path::new("sh"), OsStr::new("/nonexistent")),
        None
    );
}

#[test]
fn a_directory_and_a_plain_file_are_no_programs() {
    assert_eq!(resolve_executable(Path::new("/bin"), OsStr::new("")), None);
    assert_eq!(
        resolve_executable(Path::new("/etc/passwd"), OsStr::new("")),
        None
    );
}

#[test]
fn the_error_says_how_to_get_a_server() {
    let text = find_named_server(Path::new("/nonexistent/redis-server"))
        .unwrap_err()
        .to_string();
    for hint in [
        "/nonexistent/redis-server",
        "apt-get",
        "dnf",
        "brew",
        "make setup",
        "REDIS_SERVER",
    ] {
        assert!(text.contains(hint), "{hint} is missing in: {text}");
    }
}
