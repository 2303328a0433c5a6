//! Read-only subcommands, run by a monitor alongside jobs.

use crate::support::Scene;

/// A monitor queries each node separately, with every command that takes no lock. Then a job takes
/// a lock of all three nodes. The bug: the job exited with 69, because "clients used another server
/// in its place": it mistook the monitor for clients of other nodes.
#[test]
fn admin_commands_on_single_nodes_do_not_block_a_later_run_on_all_nodes() {
    let scene = Scene::new(3);
    for node in 0..3 {
        for (command, code) in [
            ("init --yes", 0),
            ("doctor --sample=0s", 0),
            ("members", 0),
            ("inspect job", 1),
            ("leader job", 1),
            ("break --yes job", 0),
        ] {
            let alone = scene.nodes(&[node]);
            scene.run(&format!("{command} {alone}")).quietly(code);
        }
    }
    scene.run("run --no-wait job -- true").quietly(0);
}
