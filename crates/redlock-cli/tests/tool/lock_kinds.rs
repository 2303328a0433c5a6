//! `redlock run` with several keys, with `--shared`, and with `--slots`.

use crate::support::Scene;

#[test]
fn several_keys_are_locked_together_or_not_at_all() {
    let scene = Scene::new(3);
    let first = scene.holder("run b a", "ready");
    for (keys, code) in [("a", 75), ("b", 75), ("c b", 75), ("c", 0)] {
        let run = format!("run --no-wait {keys} -- true");
        scene.run(&run).ends(code);
    }
    scene.run("run --no-wait c b a -- true").tells(
        75,
        r#"…"a, b, c" is partly or fully held: "a" by …, "b" by …"#,
    );
    scene.create("go");
    first.finish().ends(0);
    scene.assert_no_keys();
}

#[test]
fn readers_share_a_key_and_exclude_writers() {
    let scene = Scene::new(3);
    let reader = scene.holder("run --shared k", "ready");
    scene.run("run --no-wait --shared k -- true").ends(0);
    scene
        .run("run --no-wait k -- true")
        .tells(75, r#"…"k" is read by …"#);
    scene.create("go");
    reader.finish().ends(0);
    scene.hold("k", &[0, 1, 2]);
    scene.run("run --no-wait --shared k -- true").ends(75);
}

#[test]
fn slots_limit_the_number_of_concurrent_commands() {
    let scene = Scene::new(3);
    let script = "touch slot-$REDLOCK_SLOT; until [ -e go ]; do sleep 0.1; done";
    let holders = [(); 2].map(|()| scene.script("run --slots 2 k", script));
    scene.appears("slot-0");
    scene.appears("slot-1");
    scene
        .run("run --no-wait --slots 2 k -- true")
        .tells(75, r#"…"k" has all 2 slots held by …"#);
    // This happens during the rollout of a larger slot count.
    scene
        .run("run --no-wait --slots 3 k -- sh -c 'echo $REDLOCK_SLOT'")
        .prints(0, "2\n");
    scene.create("go");
    for holder in holders {
        holder.finish().ends(0);
    }
    scene
        .run("inspect --slots 2 k")
        .prints(1, "…0 of 3 slots of \"k\" are held…");
    scene.assert_no_keys();
}
