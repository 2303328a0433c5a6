use super::*;

#[test]
fn names_are_searched_on_the_path_and_paths_are_used_directly() {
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
fn directories_and_plain_files_are_not_executables() {
    assert_eq!(resolve_executable(Path::new("/bin"), OsStr::new("")), None);
    assert_eq!(
        resolve_executable(Path::new("/etc/passwd"), OsStr::new("")),
        None
    );
}

#[test]
fn the_error_for_a_missing_server_binary_says_how_to_install_one() {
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
