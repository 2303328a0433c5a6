use redlock_testing::support::eventually;
use rustix::process::test_kill_process;

use super::*;

/// The bug: a shell was killed, and the service that it had started kept its port.
#[tokio::test]
async fn the_children_of_a_program_end_with_it() {
    for is_dropped in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("child");
        let script = format!(
            "trap '' TERM; sleep 1000 & trap - TERM; echo $! >{0}.new; mv {0}.new {0}; wait",
            file.display()
        );
        let command = ["sh", "-c", &script].map(OsString::from);
        let mut program = Program::new(command.into(), Vec::new());
        program.start().unwrap();
        let limit = Duration::from_secs(60);
        eventually(limit, "the child runs", || file.exists()).await;
        let child = std::fs::read_to_string(&file).unwrap();
        let child = Pid::from_raw(child.trim().parse().unwrap()).unwrap();
        if !is_dropped {
            assert_eq!(program.terminate().await, None);
        }
        drop(program);
        let has_ended = || test_kill_process(child).is_err() || is_zombie(child);
        eventually(limit, "the child has ended", has_ended).await;
    }
}

/// In a container without an init, nobody collects orphans.
fn is_zombie(process: Pid) -> bool {
    let stat = format!("/proc/{}/stat", process.as_raw_nonzero());
    std::fs::read_to_string(stat).is_ok_and(|stat| stat.contains(") Z "))
}
