//! The commands that messages suggest, pasted into a shell that has another configuration.

use crate::support::Scene;

/// Node 0 belongs to the job that prints the command. Node 1 belongs to the login shell.
fn two_configurations() -> Scene {
    let scene = Scene::new(2);
    scene.shell("mkdir 'cron job'").finish().quietly(0);
    let file = |node| format!("nodes = ['{}']\nkey_prefix = 'a:'", scene.cluster.url(node));
    scene.write("cron job/redlock.toml", file(0));
    scene.write("redlock.toml", file(1));
    scene
}

/// Runs `line` in the job's directory, and returns its message about the held lock.
fn message_of(scene: &Scene, line: &str) -> String {
    let line = format!("cd 'cron job' && unset REDLOCK_NODES && {line}");
    scene.shell(&line).finish().ends(75).stderr.clone()
}

/// Runs the `break` of a message in the login shell, and confirms it.
#[track_caller]
fn paste(scene: &Scene, message: &str) {
    let mut parts = message.split('`');
    let command = parts.find(|part| part.contains("redlock break")).unwrap();
    let command = command.replace("redlock break", "redlock break --yes");
    let other = scene.cluster.url(1);
    let line = format!(
        "export REDLOCK_CONFIG=redlock.toml REDLOCK_NODES={other} REDLOCK_NEXT_NODES={other} \
         REDLOCK_KEY_PREFIX=c:; {command}"
    );
    scene.shell(&line).finish().ends(0);
}

#[test]
fn a_printed_break_removes_only_the_lock_of_its_own_configuration() {
    let scene = two_configurations();
    let url = scene.cluster.url(0);
    let file = "redlock run --config redlock.toml";
    let keys = ["job", "a:job", "b :job", "c:job"];
    for (run, own) in [
        (file.to_owned(), "a:job"),
        ("REDLOCK_CONFIG=redlock.toml redlock run".into(), "a:job"),
        (format!("REDLOCK_KEY_PREFIX='b :' {file}"), "b :job"),
        (format!("{file} --set key_prefix="), "job"),
        (format!("REDLOCK_NODES={url} redlock run"), "job"),
        (
            format!("redlock run --config ../redlock.toml --node {url}"),
            "a:job",
        ),
    ] {
        for key in keys {
            scene.all(&format!("SET '{key}' another"));
        }
        let message = message_of(&scene, &format!("{run} --no-wait job -- true"));
        paste(&scene, &message);
        for key in keys {
            let is_kept =
                [0, 1].map(|node| scene.redis(node, &format!("EXISTS '{key}'")).int() == Some(1));
            assert_eq!(is_kept, [key != own, true], "{key} after {message}");
        }
    }
}

#[test]
fn a_printed_break_can_log_in_but_has_no_password() {
    let scene = two_configurations();
    scene.redis(0, "ACL SETUSER cron on >s3cret ~* &* +@all");
    let url = scene.cluster.url(0).replace("//", "//cron:s3cret@");
    scene.write("cron job/login.toml", format!("nodes = ['{url}']"));
    scene.write("cron job/secret", "s3cret");
    let user = format!("{} --set username=cron", scene.nodes(&[0]));
    let resp3 = scene.cluster.url(0) + "?protocol=resp3";
    for (options, needs_password) in [
        ("--config login.toml".to_owned(), false),
        (format!("{user} --set password_file=secret"), false),
        (
            format!("--node '{resp3}' --set username=cron --set password_file=secret"),
            false,
        ),
        (format!("--node {url}"), true),
        (format!("{user} --set password=s3cret"), true),
    ] {
        scene.redis(0, "SET job another");
        let message = message_of(
            &scene,
            &format!("redlock run {options} --no-wait job -- true"),
        );
        assert!(!message.contains("s3cret"), "{message}");
        assert_eq!(
            message.contains("REDLOCK_PASSWORD"),
            needs_password,
            "{message}"
        );
        let password = if needs_password { "s3cret" } else { "" };
        let login = format!("`env REDLOCK_PASSWORD={password}");
        paste(&scene, &message.replace("`env", &login));
        assert_eq!(scene.redis(0, "EXISTS job").int(), Some(0), "{message}");
    }
}

/// A line break would cut the command off from its variables or options.
#[test]
fn the_break_of_inspect_can_be_copied_from_a_terminal() {
    let scene = Scene::new(3);
    scene.redis(0, "SET '-a job' first PX 600000");
    scene.redis(1, "SET '-a job' second PX 600000");
    paste(&scene, &scene.type_at("inspect -- '-a job'", "", 1));
    assert_eq!(scene.redis(0, "EXISTS '-a job'").int(), Some(0));
}
