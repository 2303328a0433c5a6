//! Tests of parsing the facts of all server versions, and of which servers may vote.

use super::*;

const INFO: &str = "\
# Server
redis_version:7.0.15
redis_mode:standalone
run_id:ab
uptime_in_seconds:60
role:master
master_replid:cd
second_repl_offset:-1
connected_slaves:0
maxmemory:0
maxmemory_policy:allkeys-lru
evicted_keys:0
aof_enabled:1
aof_last_write_status:ok
aof_rewrite_in_progress:0
aof_rewrite_scheduled:0
aof_last_rewrite_time_sec:-1
";

fn text(text: &str) -> Value {
    Value::BulkString(text.into())
}

/// The usual replies, one for each option.
fn replies(info: Value, fsync: &str, lazy: &str) -> Vec<Value> {
    let options = [("appendfsync", fsync), ("no-appendfsync-on-rewrite", lazy)];
    let options = options.map(|(name, value)| Value::Array([name, value].map(text).into()));
    [vec![info], options.into()].concat()
}

/// The facts from the usual replies, with some text replaced.
fn facts(from: &str, to: &str) -> NodeFacts {
    let info = text(&INFO.replace(from, to));
    NodeFacts::parse(replies(info, "always", "no")).unwrap()
}

#[test]
fn only_a_master_with_a_supported_version_and_mode_may_vote() {
    let replica = NodeFailure::NotMaster {
        role: "replica".into(),
    };
    assert_eq!(
        facts("role:master", "role:slave").check_can_vote(),
        Err(replica)
    );
    for (from, to, is_good) in [
        ("", "", true),
        ("standalone", "cluster", true),
        ("7.0.15", "6.1.9", false),
        ("7.0.15", "6.2.0", true),
        ("7.0.15", "7.2.4", true),
        ("7.0.15", "10.0", true),
        ("redis_mode", "server_mode", true),
        ("redis_mode", "node_mode", false),
    ] {
        assert_eq!(facts(from, to).check_can_vote().is_ok(), is_good, "{to}");
    }
    // Valkey 8 and 9 report a Redis version as well, for clients that read only that.
    let valkey = facts("run_id", "server_name:valkey\nvalkey_version:9.1.2\nrun_id");
    assert_eq!(valkey.check_can_vote(), Ok(()));
    assert_eq!((valkey.software(), valkey.version()), ("Valkey", "9.1.2"));
}

/// Managed services omit some facts.
#[test]
fn persistence_info_is_optional_but_a_missing_required_field_leaves_no_identity() {
    // `CONFIG` is not known.
    let of =
        |from: &str, to: &str| NodeFacts::parse(vec![text(&INFO.replace(from, to)), Value::Nil]);
    let quiet = of("aof_", "no_").unwrap();
    assert_eq!(quiet.check_can_vote(), Ok(()));
    assert_eq!(quiet.persistence(), Persistence::NotTold);
    assert!(!quiet.durability(MasterSelection::Direct).syncs_every_write);
    assert!(quiet.identity().is_some());
    for field in REQUIRED_INFO_FIELDS {
        let facts = of(&format!("{field}:"), "other:").unwrap();
        let reason = format!("INFO does not report {field}");
        assert_eq!(facts.missing_facts(), Some(&*reason));
        assert_eq!(facts.identity(), None);
    }
    for (field, reason) in SERVERS_WITHOUT_IDENTITY {
        let facts = of("run_id", &format!("{field}:1\nrun_id")).unwrap();
        assert_eq!(facts.missing_facts(), Some(reason));
    }
}

#[test]
fn a_server_is_assumed_to_evict_unless_its_info_rules_eviction_out() {
    for (settings, may_evict) in [
        ("", true),
        ("maxmemory_policy:volatile-lru", true),
        ("maxmemory:1", true),
        ("maxmemory:0", false),
        ("maxmemory_policy:noeviction", false),
        ("kvrocks_version:2.14.0", false),
    ] {
        let facts = facts("maxmemory:0\nmaxmemory_policy:allkeys-lru", settings);
        assert_eq!(facts.may_evict(), may_evict, "{settings}");
    }
}

/// The uptime is negative after the server's clock was set back. Taking it as zero would keep the
/// node from closing a membership change.
#[test]
fn a_negative_uptime_is_unknown() {
    assert_eq!(facts("seconds:60", "seconds:-60").reported_uptime(), None);
}

#[test]
fn only_an_append_only_file_that_is_always_synced_is_durable() {
    for (from, to, persistence) in [
        ("", "", Persistence::Durable),
        ("aof_enabled:1", "aof_enabled:0", Persistence::Weak),
        ("status:ok", "status:err", Persistence::Weak),
        // This server replies before it syncs.
        ("7.0.15", "8.2.0\nio_threads_active:1", Persistence::Weak),
        ("7.0.15", "8.2.0\nio_threads_active:0", Persistence::Durable),
        ("7.0.15", "8.0.5\nio_threads_active:1", Persistence::Durable),
    ] {
        assert_eq!(facts(from, to).persistence(), persistence, "{to}");
    }
    let of = |fsync, lazy| replies(text(INFO), fsync, lazy);
    let mut by_resp3 = of("always", "yes");
    let lazy = ("no-appendfsync-on-rewrite", "no");
    by_resp3[2] = Value::Map(vec![(text(lazy.0), text(lazy.1))]);
    let mut silent = of("always", "no");
    silent[1] = Value::Array(vec![]);
    for (replies, persistence) in [
        (of("everysec", "no"), Persistence::Weak),
        (of("always", "yes"), Persistence::Weak),
        (by_resp3, Persistence::Durable),
        (silent, Persistence::NotTold),
    ] {
        let facts = NodeFacts::parse(replies).unwrap();
        assert_eq!(facts.persistence(), persistence);
    }
}

/// The server grants a lock, replies, and crashes before its sync. Without a quarantine, it then
/// grants the lock again. Only `syncs_every_write` can clear the record's mark, so that field must
/// have the value that released clients give it.
#[test]
fn early_replies_make_a_restart_a_state_loss_without_contradicting_released_clients() {
    let idle_threads =
        "valkey_version:9.1.0\nio_threads_active:0\nused_active_time_io_thread_1:0.0";
    for (server, replies_early, syncs) in [
        (idle_threads, true, true),
        ("valkey_version:9.1.0\nio_threads_active:0", false, true),
        ("valkey_version:9.0.3\nio_threads_active:1", false, true),
        ("redis_version:8.2.0\nio_threads_active:1", true, false),
    ] {
        let storage = facts("redis_version:7.0.15", server).storage(MasterSelection::Direct, None);
        let is_weak = storage.persistence == Persistence::Weak;
        assert_eq!(is_weak, replies_early, "{server}");
        let expected = Durability {
            syncs_every_write: syncs,
            file_may_lack_writes: replies_early,
            ..Durability::default()
        };
        assert_eq!(storage.durability, expected, "{server}");
    }
}

#[test]
fn an_evicting_replicated_or_discovered_node_is_not_durable() {
    for (from, to, selection, syncs) in [
        ("", "", MasterSelection::Direct, true),
        ("", "", MasterSelection::ByVote, false),
        ("slaves:0", "slaves:1", MasterSelection::Direct, false),
        ("maxmemory:0", "maxmemory:1", MasterSelection::Direct, false),
    ] {
        let durability = facts(from, to).durability(selection);
        assert_eq!(durability.syncs_every_write, syncs, "{to} {selection:?}");
    }
    let rewriting = facts("in_progress:0", "in_progress:1").durability(MasterSelection::Direct);
    assert!(rewriting.file_may_lack_writes && !rewriting.was_rewritten);
    let rewritten = facts("time_sec:-1", "time_sec:0").durability(MasterSelection::Direct);
    assert!(rewritten.was_rewritten);
    for (count, has_errors) in [(0, false), (2, true)] {
        let replayed = facts("role", &format!("unexpected_error_replies:{count}\nrole"));
        let durability = replayed.durability(MasterSelection::Direct);
        assert_eq!(durability.has_replay_errors, has_errors);
        assert!(durability.syncs_every_write);
    }

    let evicts = facts("maxmemory:0", "maxmemory:1");
    assert!(evicts.may_evict());
    assert!(!facts("", "").may_evict());
}

#[test]
fn malformed_info_sentinels_and_outdated_servers_are_rejected() {
    assert!(NodeFacts::parse(vec![]).is_err());
    assert!(NodeFacts::parse(vec![text("hello")]).is_err());
    let check = |info: &str| NodeFacts::parse(vec![text(info)])?.check_can_vote();
    let sentinel = check("redis_mode:sentinel\nrun_id:ab\n");
    assert_eq!(sentinel, Err(not_standalone_failure("sentinel")));
    // The bug: Redis 3.2 was reported as a proxy, because it lacks a field.
    let old = INFO.replace("master_replid:cd\n", "");
    let old = check(&old.replace("7.0.15", "3.2.13"));
    let version = "3.2.13".to_owned();
    assert_eq!(old, Err(NodeFailure::TooOld { version }));
}

#[test]
fn only_affected_valkey_9_versions_are_flagged_as_corrupting_pubsub_messages() {
    for (server, tears) in [
        ("valkey_version:9.0.0-rc1", true),
        ("valkey_version:9.0.5", true),
        ("valkey_version:9.0.6", false),
        ("valkey_version:9.1.1", true),
        ("valkey_version:9.1.2", false),
        ("valkey_version:8.1.1", false),
        ("redis_version:9.0.1", false),
    ] {
        let facts = facts("redis_version:7.0.15", server);
        assert_eq!(facts.may_corrupt_own_messages(), tears, "{server}");
    }
}

#[test]
fn a_redict_server_may_vote_and_is_identified_as_redict() {
    let redict = facts(
        "redis_version:7.0.15\nredis_mode",
        "redict_version:7.3.6\nredict_mode",
    );
    assert_eq!(redict.check_can_vote(), Ok(()));
    assert_eq!((redict.software(), redict.version()), ("Redict", "7.3.6"));
}

#[test]
fn an_unsupported_server_is_reported_with_its_missing_info_field_or_limitation() {
    let serverless = "redis_version:7.1 redis_mode:cluster run_id:0 role:master";
    let kvrocks = "kvrocks_version:2.14.0 redis_version:4.0.0 redis_mode:standalone role:master";
    for (info, reason) in [
        (serverless, "INFO does not report master_replid"),
        (kvrocks, "INFO does not report run_id"),
        ("redis_version:7.1 redis_mode:standalone", "report role"),
        (
            "upstash_version:1.19.4",
            "Upstash serves reads from replicas",
        ),
        (
            "garnet_version:2.1.5",
            "Garnet does not run scripts atomically",
        ),
    ] {
        let facts = NodeFacts::parse(vec![text(&info.replace(' ', "\n"))]);
        let found = match facts.and_then(|facts| facts.check_can_vote().map(|()| facts)) {
            Ok(facts) => facts.missing_facts.unwrap_or_default(),
            Err(failure) => failure.to_string(),
        };
        assert!(found.contains(reason), "{info}: {found}");
    }
}
