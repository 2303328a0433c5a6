//! A node that also holds application data, and that its owner has configured for that data.

use redlock_testing::LocalCluster;

use crate::incidents::documented;
use crate::serve::serve;
use crate::support::Scene;

/// The bug: `redlock doctor` said healthy, although no lock could be renewed or released.
#[test]
fn renamed_commands_fail_the_health_check_but_do_not_stop_locking() {
    let mut server = LocalCluster::builder().nodes(1);
    for command in ["DEL", "PEXPIRE", "ZREM"] {
        server = server.directive("rename-command", format!("{command} \"\""));
    }
    let scene = Scene::of(server);
    let doctor = scene.run("doctor --sample=0s");
    doctor.prints(1, &documented("`DEL` and `PEXPIRE` are renamed"));
    doctor.prints(1, "…: DEL, PEXPIRE, ZREM\n…");
    scene.run("run --no-wait job -- touch ran").ends(0);
    assert!(scene.has("ran"));
    let (proxy, _) = serve(&scene, "");
    proxy.tells("the server lacks commands that locks need: DEL, PEXPIRE, ZREM");
}
