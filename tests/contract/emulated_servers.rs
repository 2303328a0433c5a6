//! Hosted services and servers that cannot be installed, as [`crate::emulation`] imitates them.
//! Each profile follows the documentation, the source code or a published `INFO` of its server.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::{
    Declared, Guard, NodeFailure, NodeOptions, QuarantineCause, Redlock, RedlockBuilder, Retry,
};

use crate::emulation::{Emulated, Profile};
use crate::lock_kinds::each_kind_works;
use crate::support::{
    SLACK, builder_of, client_of, contended, eventually, failures, give_back, leases_of, no_quorum,
    plant, quarantine, run, servers, try_lock,
};

const KEY: &str = "job";
const SETTING: &str = "dangerous_allow_lost_writes";
const RECORD: &str = "redlock-quorum:node";

const DRAGONFLY: Profile = Profile {
    has_integer_time: true,
    before_command: "
        local name, is_declared = command[1], {}
        if name == 'TIME' then
          local time = call('TIME')
          return { tonumber(time[1]), tonumber(time[2]) }
        end
        for _, key in ipairs(KEYS) do is_declared[key] = true end
        local last_key = { PUBLISH = 1, SCAN = 1, DEL = #command, EXISTS = #command, MGET = #command }
        for i = 2, last_key[name] or 2 do
          assert(is_declared[command[i]] or allows_undeclared_keys, 'undeclared key: ' .. command[i])
        end",
    ..Profile::reporting(
        "redis_version:7.4.0 dragonfly_version:df-v2.2.3 redis_mode:standalone uptime_in_seconds \
         maxmemory:1073741824 maxmemory_policy:noeviction role run_id master_replid",
    )
};

/// Redis Cloud, and Azure Managed Redis, which runs the same software. The `run_id` and the uptime
/// are those of the database, and outlast a failover. Some versions do not report the eviction
/// policy; [`ELASTICACHE_SERVERLESS`] covers that.
const REDIS_CLOUD: Profile = Profile {
    unknown_commands: &["CONFIG"],
    ..Profile::reporting(
        "redis_version:7.4.0 redis_mode:standalone run_id:37278d06 uptime_in_seconds:244566003 \
         maxmemory_policy:noeviction role",
    )
};

const ELASTICACHE_SERVERLESS: Profile = Profile {
    unknown_commands: &["CONFIG"],
    is_sharded: true,
    ..Profile::reporting(
        "redis_version:7.1 redis_mode:cluster run_id:0 role connected_slaves:1 cluster_enabled:1",
    )
};

fn allowing(server: &Emulated) -> RedlockBuilder {
    builder_of([&server.url]).dangerous_allow_lost_writes(true)
}

/// The reason why the only node of a client has no vote.
async fn refusal(builder: RedlockBuilder) -> NodeFailure {
    let redlock = builder.connect().await.unwrap();
    let error = no_quorum(try_lock(&redlock, KEY).await);
    failures(&error)[0].clone()
}

/// Checks that the server is refused by default because of `reason`, with advice that names the
/// setting.
async fn needs_the_setting(server: &Emulated, reason: &str) {
    let failure = refusal(builder_of([&server.url])).await;
    assert_matches!(&failure, NodeFailure::MayLoseWrites { detail } if detail.contains(reason));
    assert!(failure.advice().contains(SETTING), "{}", failure.advice());
}

/// Checks that the server can be declared new, and then grants each kind of lock without an error.
async fn works(server: &Emulated, builder: RedlockBuilder) {
    let first = builder.clone().connect().await.unwrap();
    for record in [RECORD, &format!("{{redlock-quorum}}{RECORD}")] {
        run(&server.server, 0, &["HDEL", record, "declared"]);
    }
    // The declaration reads the TTLs of keys that it cannot declare.
    plant(&server.server, 0, "{redlock-quorum}data");
    let declared = first.dangerous_declare_new().await;
    assert_eq!(declared[0].result(), Ok(&Declared::Now));
    let second = builder.connect().await.unwrap();
    each_kind_works(&first, &second).await;
    let mut errors = server.errors();
    // The query of a try reads a key both as a string and as a set of readers.
    errors.retain(|error| !error.starts_with("WRONGTYPE"));
    assert_eq!(errors, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn dragonfly_works_only_if_lost_writes_are_allowed() {
    let server = Emulated::start(DRAGONFLY).await;
    needs_the_setting(&server, "Dragonfly").await;
    works(&server, allowing(&server)).await;
}

/// The bug: the script lacked the flag that allows the undeclared keys of the user's commands.
#[cfg(feature = "redis-rs")]
#[tokio::test(flavor = "multi_thread")]
async fn dragonfly_runs_fenced_commands() {
    let server = Emulated::start(DRAGONFLY).await;
    let redlock = allowing(&server).connect().await.unwrap();
    let guard = redlock.lock(KEY).await.unwrap();
    let data = redis::Client::open(&*server.url).unwrap();
    let mut data = data.get_connection().unwrap();
    let account = guard.fenced("fence").unwrap();
    let balance = account.query::<i64>(&redis::Cmd::incr("balance", 10), &mut data);
    assert_eq!(balance.unwrap(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_cloud_with_one_shard_works_only_if_lost_writes_are_allowed() {
    let server = Emulated::start(REDIS_CLOUD).await;
    needs_the_setting(&server, "master_replid").await;
    works(&server, allowing(&server)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn elasticache_serverless_works_only_if_lost_writes_and_eviction_are_allowed() {
    let server = Emulated::start(ELASTICACHE_SERVERLESS).await;
    needs_the_setting(&server, "master_replid").await;
    let failure = refusal(allowing(&server)).await;
    assert_matches!(failure, NodeFailure::MayEvict { .. });
    works(&server, allowing(&server).dangerous_allow_eviction()).await;
}

/// Shows that the profile of Dragonfly can fail a test.
#[tokio::test(flavor = "multi_thread")]
async fn emulated_dragonfly_refuses_undeclared_keys_if_it_identifies_as_redis() {
    let info = "redis_version:7.4.0 redis_mode:standalone role run_id master_replid maxmemory \
                second_repl_offset";
    let server = Emulated::start(Profile { info, ..DRAGONFLY }).await;
    let redlock = client_of([&server.url]).await;
    let error = no_quorum(redlock.rwlock(KEY).unwrap().try_read().await);
    assert!(
        server.errors().concat().contains("undeclared key"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_6_0_upstash_garnet_and_replicas_are_refused_despite_dangerous_settings() {
    let azure_cache =
        "redis_version:6.0.14 redis_mode:standalone role run_id master_replid maxmemory";
    let upstash = "upstash_version:1.19.4 redis_version:8.4.0 redis_mode:standalone maxmemory:1";
    let garnet = "garnet_version:1.0.0 redis_version:7.2.5 redis_mode:standalone run_id role";
    let replica = "redis_version:7.4.0 redis_mode:standalone role:slave";
    for (info, reason) in [
        (azure_cache, "6.0.14"),
        (upstash, "Upstash"),
        (garnet, "Garnet"),
        (replica, "replica"),
    ] {
        let server = Emulated::start(Profile::reporting(info)).await;
        let reckless = allowing(&server).dangerous_allow_eviction();
        for builder in [builder_of([&server.url]), reckless] {
            let failure = refusal(builder).await;
            assert!(failure.to_string().contains(reason), "{reason}: {failure}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_setting_overrides_a_failed_compatibility_test() {
    let active_active = Profile {
        crdt_info: "crdt_config_version:1",
        ..REDIS_CLOUD
    };
    let sharded = Profile {
        is_sharded: true,
        ..REDIS_CLOUD
    };
    let faulty = |before_command| Profile {
        before_command,
        ..REDIS_CLOUD
    };
    let without_gt = "if command[3] == 'GT' then return { err = 'ERR syntax error' } end";
    let whole_seconds =
        "if command[4] == 'PX' then command[5] = command[5] - command[5] % 1000 end";
    let float_scores = "if command[1] == 'ZADD' and tonumber(command[3]) then
        command[3] = string.format('%.7g', command[3])
    end";
    let only_strings = "if command[1] == 'EXISTS' and call('TYPE', command[2]).ok ~= 'string' then
        return 0
    end";
    for (profile, reason) in [
        (active_active, "Active-Active"),
        (sharded, "several shards"),
        (faulty(without_gt), "ZADD GT"),
        (faulty(whole_seconds), "millisecond"),
        (faulty(float_scores), "scores"),
        (faulty(only_strings), "another type"),
    ] {
        let server = Emulated::start(profile).await;
        needs_the_setting(&server, "master_replid").await;
        let failure = refusal(allowing(&server).dangerous_allow_eviction()).await;
        assert_matches!(&failure, NodeFailure::Refused { detail } if detail.contains(reason), "{reason}: {failure}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_seeing_full_and_partial_server_info_share_locks_and_the_node_record() {
    let server = Emulated::start(DRAGONFLY).await;
    let direct = client_of(server.server.urls()).await;
    let process = || {
        let fields = ["HMGET", RECORD, "id", "run", "durable"];
        server.server.command(0, &fields).unwrap()
    };
    let before = process();
    let proxied = allowing(&server).connect().await.unwrap();
    assert_eq!(process(), before);
    each_kind_works(&direct, &proxied).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_urls_with_one_record_id_get_one_vote() {
    let original = Emulated::start(DRAGONFLY).await;
    let clone = Emulated::start(DRAGONFLY).await;
    for server in [&original, &clone] {
        allowing(server).connect().await.unwrap().shutdown().await;
        run(
            &server.server,
            0,
            &["HSET", RECORD, "id", "0123456789abcdef"],
        );
    }
    let both = builder_of([&original.url, &clone.url]).dangerous_allow_lost_writes(true);
    let failure = refusal(both).await;
    assert_matches!(failure, NodeFailure::Duplicate { .. });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_to_an_empty_or_stale_replica_starts_a_quarantine() {
    for cause in [QuarantineCause::NewOrWiped, QuarantineCause::RolledBack] {
        let server = Emulated::start(REDIS_CLOUD).await;
        // Clients with short leases observe their nodes often.
        let builder = leases_of(Duration::from_secs(6)).nodes([&server.url]);
        let builder = builder.dangerous_allow_lost_writes(true);
        let redlock = builder.connect().await.unwrap();
        if cause == QuarantineCause::RolledBack {
            server.replicate();
            let sequence = || {
                server
                    .server
                    .command(0, &["HGET", RECORD, "sequence"])
                    .unwrap()
            };
            let replicated = sequence();
            eventually(SLACK, "the client writes a newer record", || {
                sequence() != replicated
            })
            .await;
        }
        give_back(try_lock(&redlock, KEY).await.unwrap()).await;
        server.fail_over();
        let is_noticed = || quarantine(&redlock, 0) == Some(cause);
        eventually(SLACK, cause, is_noticed).await;
        no_quorum(try_lock(&redlock, KEY).await);
    }
}

/// Takes a lock on all nodes except the last. The first node is emulated, and then loses only that
/// lock, as in a failover to a replica that lacks the last write. Then runs `check`.
async fn lose_the_last_write(nodes: usize, check: impl AsyncFnOnce(&Redlock, Guard)) {
    let emulated = Emulated::start(REDIS_CLOUD).await;
    let others = servers(nodes - 1);
    let first = NodeOptions::new(&emulated.url).dangerous_allow_lost_writes(true);
    let rest = others.urls().into_iter().map(NodeOptions::new);
    let redlock = client_of([first].into_iter().chain(rest)).await;
    let guard = redlock.lock(KEY).await.unwrap();
    // The last node answers this after it has granted the lock. A denial would cause a restore.
    redlock.inspect(KEY).await.unwrap();
    run(&others, nodes - 2, &["DEL", KEY]);
    run(&emulated.server, 0, &["DEL", KEY]);
    check(&redlock, guard).await;
}

/// The price of the setting: 2 of 3 tolerates no such node.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_write_on_one_of_three_nodes_allows_a_second_holder_with_a_higher_fencing_token() {
    lose_the_last_write(3, async |redlock, first| {
        let second = try_lock(redlock, KEY).await.unwrap();
        assert!(first.is_valid() && second.fence() > first.fence());
    })
    .await;
}

/// 3 of 4 tolerates 2 * 3 - 4 - 1 = 1 such node.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_write_on_one_of_four_nodes_allows_no_second_holder() {
    lose_the_last_write(4, async |redlock, first| {
        let once = Retry::fixed(1, Duration::from_millis(1));
        contended(redlock.lock(KEY).retry(once).await);
        assert!(first.is_valid());
    })
    .await;
}
