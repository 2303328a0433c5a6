//! A membership change that one version of the library begins and the other finishes, in both
//! directions. `scripts/released.sh` runs this program with the two builds of `member.rs` as its
//! arguments.

use std::error::Error;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use redlock_quorum::testing::LocalCluster;

/// The seconds that a client waits for a lock that it must get, and for one that it must not get.
const PATIENT: &str = "60";
const BRIEF: &str = "1";

type Result<T> = std::result::Result<T, Box<dyn Error>>;
/// The settings `nodes` and `next_nodes`.
type Lists<'a> = [&'a str; 2];

fn main() -> Result<()> {
    let [released, present] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err("arguments: the released client, and the present one".into());
    };
    change(released, present)?;
    change(present, released)?;
    println!("released: each version finishes a membership change that the other has begun");
    Ok(())
}

fn change(beginner: &str, finisher: &str) -> Result<()> {
    let cluster = LocalCluster::start(5)?;
    let old = cluster.urls()[..3].join(",");
    let new = cluster.urls()[2..].join(",");
    let only_old = [&*old, ""];
    let both = [&*old, &*new];
    let only_new = [&*new, ""];

    // The client of the old list keeps the change open until only the other version is left.
    let before = hold(beginner, "before", only_old)?;
    release(hold(beginner, "begun", both)?)?;
    expect_refusal(finisher, "free", only_new)?;
    let during = hold(finisher, "during", both)?;
    expect_refusal(finisher, "before", both)?;
    release(before)?;

    for program in [beginner, finisher] {
        release(hold(program, "after", only_new)?)?;
        expect_refusal(program, "during", only_new)?;
    }
    for program in [beginner, finisher] {
        expect_refusal(program, "free", only_old)?;
    }
    release(during)
}

fn hold(program: &str, lock: &str, lists: Lists<'_>) -> Result<Child> {
    let mut command = Command::new(program);
    command.args([lock, PATIENT]).args(lists);
    let mut client = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut line = String::new();
    BufReader::new(client.stdout.take().ok_or("no output")?).read_line(&mut line)?;
    if line != "held\n" {
        return Err(format!("{command:?} got no lock: {line}").into());
    }
    Ok(client)
}

fn release(mut client: Child) -> Result<()> {
    // `wait` closes the client's input.
    if !client.wait()?.success() {
        return Err("a holder has failed".into());
    }
    Ok(())
}

fn expect_refusal(program: &str, lock: &str, lists: Lists<'_>) -> Result<()> {
    let mut command = Command::new(program);
    let output = command.args([lock, BRIEF]).args(lists).output()?;
    if !output.status.success() || output.stdout == b"held\n" {
        return Err(format!("{command:?} was not refused: {output:?}").into());
    }
    Ok(())
}
