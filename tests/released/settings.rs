//! Every setting of 0.1.0, none with its default, from a file, from the environment and from
//! a flag.
//!
//! What reads the environment runs in a process of its own, because only that process may have these
//! variables.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{LockError, LockState, Login, Redlock, SettingOrigin, Settings};

type Result = std::result::Result<(), Box<dyn Error>>;

/// Tells a process that it has the variables.
const MARK: &str = "RELEASED_ENVIRONMENT";

/// Runs the test of this name again, in `directory` and with these variables alone.
fn run_with(test: &str, directory: &Path, variables: &str) {
    let variables = variables.lines().map(|line| line.split_once('=').unwrap());
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", test])
        .current_dir(directory)
        .env_clear()
        .env(MARK, "")
        .envs(variables);
    let output = command.output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains("ok. 1 passed"), "{stdout}");
}

/// Checks the effective value of each variable. Secrets are not shown, and lists of nodes are written
/// otherwise.
fn check(settings: &Settings, variables: &str) {
    let effective: BTreeMap<String, (String, &SettingOrigin)> = settings
        .effective()
        .map(|(setting, value, origin)| (setting.variable(), (value, origin)))
        .collect();
    for (variable, given) in variables.lines().map(|line| line.split_once('=').unwrap()) {
        if !variable.starts_with("REDLOCK_") {
            continue;
        }
        let (value, origin) = &effective[variable];
        assert!(!matches!(origin, SettingOrigin::Default), "{variable}");
        if variable.contains("PASSWORD") {
            assert_eq!(value, "***", "{variable}");
        } else if !variable.ends_with("NODES") {
            assert!(value.ends_with(given), "{variable}: {value}");
        }
    }
}

/// Whether the first service has the lock, so that both have the same nodes and names.
async fn is_held(redlock: &Redlock) -> bool {
    let attempt = redlock.mutex("job").unwrap().try_lock().await;
    let seen = redlock.inspect("job").await.unwrap().state();
    matches!(attempt, Err(LockError::Contended { .. }))
        && matches!(seen, LockState::Held(holder) if holder.owner() == "billing-7")
}

#[tokio::test]
async fn nodes_with_a_password() -> Result {
    if std::env::var_os(MARK).is_some() {
        check(
            &Redlock::builder().environment().settings().unwrap(),
            include_str!("plain.env"),
        );
        assert!(is_held(&Redlock::from_env().await?).await);
        return Ok(());
    }
    let user = "locks on >s3cret allkeys allchannels +@all";
    let cluster = LocalCluster::builder()
        .nodes(5)
        .directive("user", user)
        .start()?;
    // From the last on, because the address of the first would be found in that of a tenth.
    let here = |text: &str| {
        let nodes = (0..5).rev();
        nodes.fold(text.to_owned(), |text, i| {
            text.replace(&format!("redis://10.0.0.{}", i + 1), &cluster.url(i))
        })
    };
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("redlock.toml");
    fs::write(&file, here(include_str!("plain.toml")))?;
    fs::write(directory.path().join("password"), "s3cret\n")?;

    let settings = Redlock::builder().file(&file).settings().unwrap();
    assert!(settings.changes_nodes() && settings.tolerated_failures() == 0);
    let plain = include_str!("plain.env").replace("REDLOCK_PASSWORD=", "REDLOCK_PASSWORD_FILE=");
    check(&settings, &plain);
    let redlock = Redlock::from_file(&file).await?;
    let guard = redlock.mutex("job")?.lock().await?;
    assert!(
        cluster
            .command(4, &["GET", "app:job"])?
            .text()
            .unwrap()
            .starts_with("billing-7:")
    );

    run_with(
        "settings::nodes_with_a_password",
        directory.path(),
        &here(include_str!("plain.env")),
    );
    let login = |_| async { Ok::<_, std::io::Error>(Login::new("s3cret").username("locks")) };
    assert!(
        is_held(
            &Redlock::builder()
                .file(&file)
                .credentials(login)
                .connect()
                .await?
        )
        .await
    );
    guard.release().await?;
    Ok(())
}

#[cfg(feature = "tls")]
#[test]
fn nodes_with_tls_and_sentinels() -> Result {
    if std::env::var_os(MARK).is_some() {
        let variables = include_str!("guarded.env");
        check(
            &Redlock::builder().environment().settings().unwrap(),
            variables,
        );
        let file = || Redlock::builder().file("redlock.toml");
        check(
            &file().settings().unwrap(),
            &variables.replace("PASSWORD_ENV=", "PASSWORD="),
        );
        for (setting, value) in [
            ("password", "s3cret"),
            ("password_file", "password"),
            ("password_env", "LOCKS_PASSWORD"),
            ("sentinel_password", "w4tch"),
            ("sentinel_password_file", "password"),
            ("sentinel_password_env", "SENTINEL_PASSWORD"),
        ] {
            let settings = file().flag("--set", setting, value).settings().unwrap();
            let shown = settings
                .effective()
                .find(|(known, ..)| known.name() == setting)
                .unwrap();
            assert!(
                shown.1 == "***" && matches!(shown.2, SettingOrigin::Flag { .. }),
                "{shown:?}"
            );
        }
        let login = |_| async { Ok::<_, std::io::Error>(Login::new("w4tch")) };
        assert_eq!(
            file()
                .sentinel_credentials(login)
                .settings()
                .unwrap()
                .nodes(),
            3
        );
        return Ok(());
    }
    let authority = crate::certificates::Authority::new("ours");
    let files = authority.issue("client", crate::certificates::Validity::Now);
    let directory = tempfile::tempdir()?;
    for (from, name) in [
        (files.ca, "ca.pem"),
        (files.certificate, "client.pem"),
        (files.key, "client.key"),
    ] {
        fs::copy(from, directory.path().join(name))?;
    }
    fs::write(directory.path().join("password"), "s3cret\n")?;
    fs::write(
        directory.path().join("redlock.toml"),
        include_str!("guarded.toml"),
    )?;
    run_with(
        "settings::nodes_with_tls_and_sentinels",
        directory.path(),
        include_str!("guarded.env"),
    );
    Ok(())
}
