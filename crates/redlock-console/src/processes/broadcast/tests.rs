use super::super::search::parse_proc_stat;
use super::*;

#[test]
fn only_the_members_of_a_signalled_group_and_their_cleanup_are_spared() {
    let us = std::process::id().cast_signed();
    let command = us + 1;
    // The offset of the pid, the parent, the group, the start, and whether the process is a target.
    let rows = [
        (1, us, command, 5, false),
        (2, command, us + 2, 5, true),
        (3, command, us + 3, 7, true),
        (4, command, us + 4, 7, false),
        (5, us + 4, us + 4, 8, false),
        (6, us + 2, us + 2, 8, true),
        (7, us, us + 7, 8, false),
    ];
    let found = rows.map(|(offset, parent, group, started, _)| {
        let pid = us + offset;
        let stat =
            format!("{pid} (a) S {parent} {group} 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 {started}");
        parse_proc_stat(&stat).unwrap()
    });
    let mut broadcast = Broadcast {
        signal: Signal::TERM,
        groups: vec![command],
        last_birth: (7, us + 3),
    };
    let expected = found.iter().zip(rows).filter(|(_, row)| row.4);
    let expected: Vec<_> = expected.map(|(process, _)| process.pid).collect();
    assert_eq!(broadcast.targets(&found), expected);
    broadcast.groups.clear();
    assert_eq!(broadcast.targets(&found).len(), found.len());
}
