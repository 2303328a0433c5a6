//! Single histories in which one client has an earlier configuration. Servers are letters, and
//! `abc>abd` is a client with both lists.
//!
//! The tests named `two_holders_*` pin the limits in docs/safety.md, "Node lists and
//! addresses".

use super::*;

#[test]
fn a_refused_service_with_the_old_list_costs_jobs_no_vote() {
    for (old, new) in [
        ("a", "abc"),
        ("abc", "abd"),
        ("abc", "abcde"),
        ("abcde", "abc"),
    ] {
        let mut servers = Servers::after_changes(&[old, new]);
        let outdated = servers.serve(&config(old));
        let job = servers.job(new);
        assert!(outdated.check_quorum(&servers).is_err());
        assert_eq!(job.voters(servers.now), indexes(new));
        assert!(!job.sees_conflict());
    }
}

/// `b` has a new id, so the nodes take one job with both lists for a new change. Pins a limit in
/// docs/change-nodes.md, with both of its remedies.
#[test]
fn a_repeated_change_refuses_the_new_list_until_it_is_finished_or_forgotten() {
    let mut servers = Servers::after_changes(&["abc", "abd"]);
    servers.switch_off("c");
    servers.empty("b");
    servers.serve(&config("abd"));
    servers.job("abc>abd");
    servers.idle();
    assert!(!servers.admits("abd"));

    let mut finished = servers.clone();
    finished.serve(&config("abc>abd"));
    assert_eq!(finished.job("abd").voters(finished.now), indexes("abd"));
    servers.forget("abd");
    assert_eq!(servers.job("abd").voters(servers.now), indexes("abd"));
}

/// The job cannot reach `c`, and its entry is later merged with the complete one.
#[test]
fn the_nodes_remember_when_they_last_saw_a_client_with_both_lists() {
    let mut servers = Servers::after_changes(&["abc", "abd"]);
    servers.switch_off("c");
    servers.job("abc>abd");
    servers.idle();
    let job = servers.job("abd");
    let mut changes = job.client.snapshot().recorded_memberships(NodeId(0));
    changes.retain(|list| list.progress == Some(ChangeProgress::Done));
    assert_eq!(changes.len(), 1);
    assert_eq!(changes[0].since_announced.as_secs(), WAIT_MAX.as_secs());
}

#[test]
fn two_holders_if_one_old_node_is_emptied() {
    let mut servers = Servers::after_changes(&["abc", "def"]);
    assert!(!servers.admits("abc"));
    servers.empty("a");
    assert!(servers.admits("abc") && servers.admits("def"));
}

#[test]
fn two_holders_if_the_old_nodes_forget_the_change() {
    let mut servers = Servers::after_changes(&["abc", "def"]);
    servers.forget("abc");
    assert!(servers.admits("abc") && servers.admits("def"));
}

/// Without `a`, the first change looks like a new one that reverses the second.
#[test]
fn two_holders_if_a_client_has_both_lists_of_an_earlier_change() {
    let mut servers = Servers::after_changes(&["abc", "def", "ghi"]);
    assert!(!servers.admits("abc>def"));
    servers.switch_off("a");
    for _ in 0..2 {
        servers.idle();
        servers.job("abc>def");
    }
    assert!(servers.admits("abc>def") && servers.admits("ghi"));
}

/// Every quorum of four of `abcde` overlaps every quorum of `abc`.
#[test]
fn two_holders_if_a_later_change_looks_like_a_rollback() {
    let mut servers = Servers::after_changes(&["abc", "def"]);
    let mut raised = config("def>abcde");
    raised.next.as_mut().unwrap().quorum = 4;
    servers.serve(&raised);
    servers.serve(&config("abcde"));
    servers.serve(&config("abcde>ghi"));
    servers.idle();
    assert!(servers.admits("abc") && servers.admits("ghi"));
}

/// The return to `bcde`, whose quorums overlap those of `abcd`, erases the removal of `a` on `d`.
/// Only `a` can then refuse `ad`, and the histories must demand that unless it has missed the change.
#[test]
fn two_holders_if_a_later_change_erases_the_record_that_refuses_a_subset() {
    for misses_removal in [true, false] {
        let mut servers = Servers::after_changes(&["a", "abc", "abcd"]);
        let (old, current) = (config("abcd").nodes, config("bcde").nodes);
        let mut subset = Forgotten::all_of(&old, &servers)
            .find(|former| former.list == config("ad").nodes)
            .unwrap();
        if misses_removal {
            servers.switch_off("a");
        }
        servers.serve(&config("abcd>bcde"));
        if misses_removal {
            servers.start(0);
        }
        servers.idle();
        assert!(!servers.clone().admits("ad"));
        servers.serve(&config("bcde>bcdef"));
        servers.serve(&config("bcdef>bcde"));
        servers.idle();
        for list in ["bcde", "bcdef", "bcde"] {
            subset.miss(&config(list).nodes);
        }
        let job = servers.clone().job("ad");
        assert_eq!(subset.is_excused(&job, &current), misses_removal);
        assert_eq!(servers.admits("ad"), misses_removal);
        servers.switch_off("ad");
        assert!(servers.admits("bcde"));
    }
}

#[test]
fn two_holders_if_old_nodes_load_snapshots_and_the_lists_share_no_node() {
    let mut servers = Servers::after_changes(&["abc"]);
    let snapshots = servers.clone();
    servers.serve(&config("abc>def"));
    servers.load("ab", &snapshots);
    servers.serve(&config("abc"));
    assert!(servers.admits("abc") && servers.admits("def"));
}

/// Only `c` knows the change, because `a` and `b` have missed, lost or forgotten it. The new list
/// cannot see that, so it has to wait even if they do know the change.
#[test]
fn an_old_list_keeps_its_priority_if_its_removed_nodes_are_a_quorum() {
    let mut changed = Servers::after_changes(&["abc"]);
    let snapshots = changed.clone();
    changed.serve(&config("abc>cde"));
    for (loading, forgetting) in [("ab", ""), ("", "ab"), ("", "")] {
        let mut servers = changed.clone();
        servers.load(loading, &snapshots);
        servers.forget(forgetting);
        servers.serve(&config("abc"));
        assert!(!servers.admits("cde"));
    }
}

#[test]
fn a_node_that_lacks_a_rollback_does_not_take_priority_from_the_restored_list() {
    let mut servers = Servers::after_changes(&["abc", "cde"]);
    let snapshots = servers.clone();
    servers.serve(&config("cde>abc"));
    servers.load("c", &snapshots);
    servers.serve(&config("abc"));
    assert!(!servers.admits("cde"));
    assert!(servers.admits("abc"));
}

/// `b` and `c` shut out the unused list `bcd`, and `c` goes down just after `redlock nodes wait`.
#[test]
fn an_added_node_that_votes_keeps_its_vote_when_another_node_goes_down() {
    let mut servers = Servers::after_changes(&["bcd", "abc"]);
    let all_vote = (0..20).any(|_| {
        servers.now = servers.now + OBSERVATION_INTERVAL;
        servers.job("abc>abce").voters(servers.now) == indexes("abce")
    });
    assert!(all_vote);
    servers.switch_off("c");
    assert!(servers.admits("abc>abce"));
}

#[test]
fn a_foreign_node_does_not_pass_for_a_new_id_of_a_list_of_two() {
    let mut servers = Servers::after_changes(&["ab", "abc"]);
    assert!(!servers.admits("ad"));
}

impl Servers {
    /// Follows the procedure from the first list to the last one. No list is in use afterwards.
    fn after_changes(lists: &[&str]) -> Self {
        let mut servers = Self {
            all: (0..9).map(Server::declared_new).collect(),
            reachable: (0..9).collect(),
            now: Moment::default() + Duration::from_secs(100_000),
        };
        servers.job(lists[0]);
        for pair in lists.windows(2) {
            servers.serve(&config(&pair.join(">")));
            assert!(servers.admits(pair[1]));
            servers.idle();
        }
        servers
    }

    /// Runs a client for longer than a change or a quarantine takes.
    fn serve(&mut self, config: &Config) -> Process {
        let end = self.now + WAIT_MAX;
        let mut service = self.connect(config);
        while self.now < end {
            self.now = self.now + OBSERVATION_INTERVAL;
            service.observe(self);
        }
        service
    }

    fn job(&mut self, lists: &str) -> Process {
        self.now = self.now + Duration::from_millis(10);
        self.connect(&config(lists))
    }

    fn admits(&mut self, lists: &str) -> bool {
        self.job(lists).check_quorum(self).is_ok()
    }

    fn idle(&mut self) {
        self.now = self.now + WAIT_MAX;
    }

    fn empty(&mut self, letters: &str) {
        for server in indexes(letters) {
            self.all[server].flush();
            self.all[server].restart(self.now);
        }
    }

    fn load(&mut self, letters: &str, snapshots: &Self) {
        for server in indexes(letters) {
            self.all[server] = snapshots.all[server].clone();
            self.all[server].restart(self.now);
        }
    }

    fn forget(&mut self, letters: &str) {
        for server in indexes(letters) {
            self.all[server].edit_record(|record| *record = record.without_announcements());
        }
    }

    fn switch_off(&mut self, letters: &str) {
        let off = indexes(letters);
        self.reachable.retain(|server| !off.contains(server));
    }
}

fn config(lists: &str) -> Config {
    let mut lists = lists.split('>').map(indexes).map(NodeList::majority);
    Config {
        nodes: lists.next().unwrap(),
        next: lists.next(),
    }
}

fn indexes(letters: &str) -> Vec<usize> {
    let letters = letters.bytes();
    letters.map(|letter| usize::from(letter - b'a')).collect()
}
