//! A node's facts: what its server reports in `INFO` and `CONFIG GET`, and the checks of whether
//! such a server may vote.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use crate::error::NodeFailure;
use crate::node::classify_errors;
use crate::node::commands::command::CompareAndDelete;
use crate::node::connection::{
    self, CLUSTER_MODE, Info, MODE_FIELDS, Pipeline, ReplyShape, Request,
};
use crate::node::transport::MasterSelection;
use crate::protocol::{Durability, ProcessId, ServerIdentity, SlotState, StorageFacts};
use crate::types::Persistence;

/// The version of a server: major, minor and patch.
type Version = (u32, u32, u32);

/// The oldest Redis version that has every command and option that we use. Valkey 7.2 reports
/// itself as Redis 7.2.
const VERSION_MIN: Version = (6, 2, 0);

/// The first Redis version that, with several I/O threads, replies to some clients before it has
/// synced their writes (redis/redis#13969). After a kill of Redis 8.6, 76 of 8,096 acknowledged
/// keys were missing.
const REPLIES_BEFORE_FSYNC_SINCE: Version = (8, 2, 0);

/// The server mode of an ordinary Redis. Only servers in this mode or in [`CLUSTER_MODE`] mode may
/// vote.
const STANDALONE: &str = "standalone";
/// The configuration options that decide whether a write survives a crash. If `CONFIG GET` is
/// forbidden, durability is unknown.
///
/// Each option is requested by name in its own call. Several names in one call need Redis 7, and
/// matching a pattern against all options takes a server longer than the rest of an observation.
const DURABILITY_OPTIONS: [&str; 2] = ["appendfsync", "no-appendfsync-on-rewrite"];
/// The fields of `INFO` that are needed to detect restarts, failovers and possible eviction. A
/// server that lacks one of them has no identity, because the others may be placeholders:
/// ElastiCache Serverless reports `run_id:0`.
const REQUIRED_INFO_FIELDS: [&str; 3] = ["run_id", "master_replid", "maxmemory"];

/// The servers that may not vote, whatever else they report: the `INFO` field that identifies each,
/// and the reason.
const REFUSED_SERVERS: [(&str, &str); 2] = [
    (
        "upstash_version",
        "Upstash serves reads from replicas, and accepts writes on both sides of a network partition, \
         so two clients could hold one lock; use another server for locks",
    ),
    (
        "garnet_version",
        "Garnet does not run scripts atomically by default, so a release could delete the lock of \
         another client; use another server for locks",
    ),
];

/// The servers that have no identity, whatever else they report: the `INFO` field that identifies
/// each, and the reason.
const SERVERS_WITHOUT_IDENTITY: [(&str, &str); 2] = [
    (
        "rlec_version",
        "Redis Enterprise, which includes Redis Cloud and Azure Managed Redis, keeps connections open \
         during a failover",
    ),
    (
        "dragonfly_version",
        "Dragonfly keeps its master_replid when a replica is promoted",
    ),
];

/// Kvrocks keeps its data on disk, and so has no eviction. Its versions are not those of Redis.
const KVROCKS: &str = "Kvrocks";

/// The servers other than Redis: the `INFO` field with the version of each, and its name.
const OTHER_SOFTWARE: [(&str, &str); 3] = [
    ("valkey_version", "Valkey"),
    ("redict_version", "Redict"),
    ("kvrocks_version", KVROCKS),
];

/// The facts that a server reported about itself when the client last connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    role: String,
    /// The server mode; `None` if `INFO` has none of the fields in [`MODE_FIELDS`].
    mode: Option<String>,
    software: String,
    version: String,
    /// The reason why clients cannot detect that the server has lost writes; `None` if they can.
    missing_facts: Option<String>,
    run_id: String,
    uptime: Option<Duration>,
    max_memory: Option<u64>,
    is_memory_full: bool,
    max_clients: Option<u64>,
    eviction_policy: String,
    /// What the server's options promise, even if it replies before it syncs.
    configured_persistence: Persistence,
    pub(crate) replies_before_fsync: bool,
    has_append_only_file: bool,
    append_fsync: Option<String>,
    pub(in crate::node) config_access: ConfigAccess,
    /// The server's `master_replid`. A promotion changes it, but so do other events.
    replication_id: String,
    /// Whether the server has been a replica, as far as its replication state shows.
    was_replica: bool,
    replicas: u64,
    /// The number of scripts in the server's script cache; `None` if the server does not report it.
    pub(in crate::node) cached_scripts: Option<u64>,
    is_rewriting: bool,
    was_rewritten: bool,
    has_replay_errors: bool,
    /// The number of keys evicted since the server process started.
    evicted_keys: Option<u64>,
    /// The result of the permission check in the handshake.
    pub(in crate::node) missing_commands: Vec<String>,
    /// Whether our user was known to have the optional permission for `GETRANGE` at the handshake.
    pub(in crate::node) permits_getrange: bool,
    /// Whether the handshake has found that the protocol or the server rules out notifications.
    pub(crate) lacks_notifications: bool,
}

/// The reason why a node cannot be used, with its facts if they are known.
#[derive(Clone, Debug)]
pub(in crate::node) struct UnusableNode {
    pub(in crate::node) failure: NodeFailure,
    /// The facts about the node, if the connection got that far.
    pub(in crate::node) facts: Option<Arc<NodeFacts>>,
}

impl From<NodeFailure> for UnusableNode {
    fn from(failure: NodeFailure) -> Self {
        Self {
            failure,
            facts: None,
        }
    }
}

/// Whether a connection may read the [`DURABILITY_OPTIONS`]. After one refusal the connection does
/// not ask again, because each refused command adds to the server's `ACL LOG` and error counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum ConfigAccess {
    Allowed,
    Refused,
}

/// Adds the requests for all facts to `pipeline`, and returns their number. Pass the replies to
/// [`NodeFacts::parse`].
pub(in crate::node) fn add_requests(pipeline: &mut Pipeline, access: ConfigAccess) -> usize {
    // Request the default sections of `INFO`: several named sections in one call need Redis 7, and
    // one call per section costs more.
    pipeline.push(&Request::new("INFO", ReplyShape::Text));
    let options = match access {
        ConfigAccess::Allowed => &DURABILITY_OPTIONS[..],
        ConfigAccess::Refused => &[],
    };
    for option in options {
        pipeline.push(
            &Request::new("CONFIG", ReplyShape::Map)
                .arg("GET")
                .arg(*option),
        );
    }
    1 + options.len()
}

/// Derives from the replies to `CONFIG GET` whether the command is allowed. An ACL refuses it with
/// `NOPERM`, and a server that has renamed or removed it with `ERR`. Other errors are temporary.
fn config_access(replies: &[Value]) -> ConfigAccess {
    let is_refusal = |reply: &Value| matches!(reply, Value::ServerError(error) if matches!(error.code(), "NOPERM" | "ERR"));
    if replies.iter().all(is_refusal) {
        ConfigAccess::Refused
    } else {
        ConfigAccess::Allowed
    }
}

impl<'a> Info<'a> {
    /// The name and the version of the server software.
    fn software_and_version(&self) -> (&'static str, &'a str) {
        let other = OTHER_SOFTWARE
            .into_iter()
            .find_map(|(field, name)| Some((name, self.get(field)?)));
        other.unwrap_or_else(|| ("Redis", self.text_or_empty("redis_version")))
    }

    /// The reason why this reply does not reveal lost writes; `None` if it does.
    fn missing_facts(&self) -> Option<String> {
        for (field, reason) in SERVERS_WITHOUT_IDENTITY {
            if self.get(field).is_some() {
                return Some(reason.to_owned());
            }
        }
        let mut fields = REQUIRED_INFO_FIELDS.into_iter();
        let missing = fields.find(|field| self.text_or_empty(field).is_empty())?;
        Some(format!("INFO does not report {missing}"))
    }

    fn replies_before_fsync(&self) -> bool {
        match self.software_and_version() {
            ("Redis", version) => {
                parse_version(version) >= REPLIES_BEFORE_FSYNC_SINCE
                    && self.number_or_zero("io_threads_active") > 0
            }
            // Valkey has had both the early replies and this field since 9.1. It reports
            // `io_threads_active:0` while its threads are idle.
            ("Valkey", _) => self.get("used_active_time_io_thread_1").is_some(),
            _ => false,
        }
    }

    /// Whether the server refuses new keys. A server that evicts is often slightly above its limit.
    fn is_memory_full(&self) -> bool {
        let limit = self.number_or_zero("maxmemory");
        let exempt = self.number_or_zero("mem_not_counted_for_evict");
        limit != 0
            && limit.saturating_add(exempt) < self.number_or_zero("used_memory")
            && self.text_or_empty("maxmemory_policy") == "noeviction"
    }

    fn is_append_only(&self) -> bool {
        self.text_or_empty("aof_enabled") == "1"
            && self.text_or_empty("aof_last_write_status") != "err"
    }
}

/// Determines whether the server is configured to keep its grants in a crash.
fn detect_persistence(info: &Info<'_>, options: &HashMap<String, String>) -> Persistence {
    if info.get("aof_enabled").is_none() {
        return Persistence::NotTold;
    }
    if !info.is_append_only() {
        return Persistence::Weak;
    }
    let lazy_on_rewrite = options.get("no-appendfsync-on-rewrite");
    match (options.get("appendfsync"), lazy_on_rewrite) {
        (Some(sync), Some(is_lazy)) if sync == "always" && is_lazy == "no" => Persistence::Durable,
        (Some(_), Some(_)) => Persistence::Weak,
        (None, _) | (_, None) => Persistence::NotTold,
    }
}

pub(in crate::node) fn not_standalone_failure(mode: &str) -> NodeFailure {
    NodeFailure::NotStandalone {
        mode: mode.to_owned(),
    }
}

impl NodeFacts {
    /// Parses the replies to [`add_requests`].
    ///
    /// # Errors
    ///
    /// The node refuses `INFO`, or its reply is not that of a supported Redis server.
    pub(in crate::node) fn parse(replies: Vec<Value>) -> Result<Self, NodeFailure> {
        let mut replies = replies.into_iter();
        let reply = replies.next().unwrap_or(Value::Nil);
        let reply = reply
            .extract_error()
            .map_err(classify_errors::from_connect_error)?;
        let text: String = connection::parse("INFO", &reply)?;
        let info = Info::new(&text);
        for (field, reason) in REFUSED_SERVERS {
            if info.get(field).is_some() {
                return Err(classify_errors::refused(reason));
            }
        }
        let (software, version) = info.software_and_version();
        let missing_facts = info.missing_facts();
        if missing_facts.is_some() && version.is_empty() && info.mode().is_none() {
            return Err(classify_errors::unexpected_reply("INFO", &reply));
        }
        let config_access = config_access(replies.as_slice());
        let options = replies.filter_map(|reply| redis::from_redis_value(reply).ok());
        let options = options.flat_map(|option: HashMap<String, String>| option);
        let options: HashMap<_, _> = options.collect();
        let append_fsync = options.get("appendfsync");
        let role = match info.text_or_empty("role") {
            "slave" => "replica",
            role => role,
        };
        Ok(Self {
            role: role.to_owned(),
            mode: info.mode().map(str::to_owned),
            software: software.to_owned(),
            version: version.to_owned(),
            missing_facts,
            run_id: info.text_or_empty("run_id").to_owned(),
            uptime: info.number("uptime_in_seconds").map(Duration::from_secs),
            max_memory: info.number("maxmemory"),
            is_memory_full: info.is_memory_full(),
            max_clients: info.number("maxclients"),
            eviction_policy: info.text_or_empty("maxmemory_policy").to_owned(),
            configured_persistence: detect_persistence(&info, &options),
            replies_before_fsync: info.replies_before_fsync(),
            has_append_only_file: info.text_or_empty("aof_enabled") == "1",
            append_fsync: append_fsync.filter(|_| info.is_append_only()).cloned(),
            config_access,
            replication_id: info.text_or_empty("master_replid").to_owned(),
            was_replica: info.text_or_empty("second_repl_offset") != "-1",
            replicas: info.number_or_zero("connected_slaves"),
            cached_scripts: info.number("number_of_cached_scripts"),
            is_rewriting: info.text_or_empty("aof_rewrite_in_progress") != "0"
                || info.text_or_empty("aof_rewrite_scheduled") != "0",
            was_rewritten: info.text_or_empty("aof_last_rewrite_time_sec") != "-1",
            has_replay_errors: info.number_or_zero("unexpected_error_replies") > 0,
            evicted_keys: info.number("evicted_keys"),
            missing_commands: Vec::new(),
            permits_getrange: false,
            lacks_notifications: false,
        })
    }

    /// The failure with which the server refuses new locks, if its memory is full. Such a server
    /// still renews and releases locks, so it keeps its vote.
    pub(in crate::node) fn memory_failure(&self) -> Option<NodeFailure> {
        self.is_memory_full.then_some(NodeFailure::OutOfMemory)
    }

    /// Checks that the server's mode, role and version allow it to vote.
    pub(in crate::node) fn check_can_vote(&self) -> Result<(), NodeFailure> {
        match self.mode.as_deref() {
            Some(STANDALONE | CLUSTER_MODE) => {}
            Some(mode) => return Err(not_standalone_failure(mode)),
            None => {
                let modes = MODE_FIELDS.join(" and ");
                let detail = format!("INFO server has none of {modes}");
                return Err(classify_errors::unexpected(detail));
            }
        }
        if self.role.is_empty() {
            return Err(classify_errors::unexpected("INFO does not report role"));
        }
        if self.role != "master" {
            return Err(NodeFailure::NotMaster {
                role: self.role.clone(),
            });
        }
        // The compatibility test takes the place of a minimum version of Kvrocks.
        let is_tested = self.software == KVROCKS && self.missing_facts.is_some();
        if parse_version(&self.version) < VERSION_MIN && !is_tested {
            return Err(NodeFailure::TooOld {
                version: self.version.clone(),
            });
        }
        Ok(())
    }

    pub(in crate::node) fn identity(&self) -> Option<ServerIdentity> {
        self.missing_facts.is_none().then(|| ServerIdentity {
            process: ProcessId::new(&self.run_id),
            replication_id: self.replication_id.clone(),
            was_replica: self.was_replica,
        })
    }

    pub(in crate::node) fn reported_uptime(&self) -> Option<Duration> {
        self.uptime
    }

    /// Why clients would not notice if this server lost writes, for example "INFO does not report
    /// run_id". `None` if they would notice. A server with missing facts votes only with
    /// [`dangerous_allow_lost_writes`](crate::RedlockBuilder::dangerous_allow_lost_writes).
    #[must_use]
    pub fn missing_facts(&self) -> Option<&str> {
        self.missing_facts.as_deref()
    }

    /// The commands that locks need but the server lacks, for example because of `rename-command`.
    /// Such a server still votes, but may fail to renew, release or queue for a lock.
    #[must_use]
    pub fn missing_commands(&self) -> &[String] {
        &self.missing_commands
    }

    /// `slot` is the state of our hash slot, if the server is a cluster member.
    pub(in crate::node) fn storage(
        &self,
        selection: MasterSelection,
        slot: Option<SlotState>,
    ) -> StorageFacts {
        StorageFacts {
            persistence: self.persistence(),
            durability: self.durability(selection),
            may_evict: self.may_evict(),
            evicted_keys: self.evicted_keys,
            looks_unused: self.looks_unused(),
            slot,
        }
    }

    /// Whether the server may evict keys when its memory is full. A server that does not report its
    /// settings counts as evicting, except for Kvrocks, which has no eviction.
    #[must_use]
    pub fn may_evict(&self) -> bool {
        self.max_memory != Some(0)
            && self.eviction_policy != "noeviction"
            && self.software != KVROCKS
    }

    /// Returns how durable the server's writes are. The restart guard uses this to decide whether
    /// the node may have lost locks.
    ///
    /// A server with replicas, or one that Sentinels or a cluster manage, is never durable. A
    /// replica that replaces it inherits its node record, but may lack its last grants. A server
    /// that may evict keys is not durable either.
    fn durability(&self, selection: MasterSelection) -> Durability {
        let is_fixed = match selection {
            MasterSelection::Direct => self.replicas == 0 && !self.is_member(),
            MasterSelection::ByVote => false,
        };
        // Clients of 0.1.17 mark Valkey's record as durable despite its early replies. If we cleared
        // that mark, it would alternate during an upgrade, at one disk sync for each change.
        let persistence = match self.software() {
            "Valkey" => self.configured_persistence,
            _ => self.persistence(),
        };
        Durability {
            syncs_every_write: is_fixed && !self.may_evict() && persistence == Persistence::Durable,
            file_may_lack_writes: self.is_rewriting || self.replies_before_fsync,
            was_rewritten: self.was_rewritten,
            has_replay_errors: self.has_replay_errors,
        }
    }

    /// Whether commands of the append-only file may have failed when the server started, so that it
    /// lacks their writes. Some versions skip all transactions and scripts with several writes if
    /// the user `default` may not run them.
    ///
    /// The evidence is `unexpected_error_replies` in `INFO`, which also counts errors on a
    /// replication link. The result is `false` for a server without an append-only file.
    #[must_use]
    pub fn has_replay_errors(&self) -> bool {
        self.has_append_only_file && self.has_replay_errors
    }

    /// Whether the server is a member of a Redis Cluster. A failover may then lose its last writes,
    /// whatever its settings are.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.mode.as_deref() == Some(CLUSTER_MODE)
    }

    /// Whether the server has replicas, one of which may take its place. A failover may lose its
    /// last writes.
    #[must_use]
    pub fn has_replicas(&self) -> bool {
        self.replicas > 0
    }

    /// Whether no client seems to have used the server process as a node.
    ///
    /// The script cache is the evidence, because scripts survive a `FLUSHALL`. Each client loads at
    /// least two scripts before its first lock. A single cached script is no sign of use: it is the
    /// read-only permission check.
    fn looks_unused(&self) -> bool {
        let has_run_one_at_most = self.cached_scripts.is_some_and(|scripts| scripts <= 1);
        has_run_one_at_most && !self.was_replica && self.replicas == 0
    }

    /// The server's replication role: `master` or `replica`.
    #[must_use]
    pub fn role(&self) -> &str {
        &self.role
    }

    /// The server software: `Redis`, `Valkey`, `Redict` or `Kvrocks`.
    #[must_use]
    pub fn software(&self) -> &str {
        &self.software
    }

    /// The command with which this server can delete a key only if it has a given value.
    pub(in crate::node) fn supported_delete_command(&self) -> CompareAndDelete {
        match (self.software.as_str(), parse_version(&self.version)) {
            ("Valkey", (9.., ..)) => CompareAndDelete::Delifeq,
            ("Redis", version) if version >= (8, 4, 0) => CompareAndDelete::Delex,
            _ => CompareAndDelete::Script,
        }
    }

    /// Whether values can be read with `GETRANGE`. A server without an identity may only imitate
    /// the check of that permission.
    pub(in crate::node) fn can_use_getrange(&self) -> bool {
        self.permits_getrange && self.missing_facts.is_none()
    }

    /// Whether the server may corrupt a pub/sub message that a connection publishes to itself. We
    /// publish such a message when a release notifies a waiter in the same process. Valkey up to
    /// 9.0.5 has this bug when it uses I/O threads. Valkey up to 9.1.1 has it for names of more
    /// than 16 KB (valkey-io/valkey#4231).
    pub(in crate::node) fn may_corrupt_own_messages(&self) -> bool {
        self.software == "Valkey"
            && matches!(parse_version(&self.version), (9, 0, ..=5) | (9, 1, ..=1))
    }

    /// The version of the software, such as `7.0.15`.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.version
    }

    /// The random id of the server process, which changes with each restart. Empty if the server
    /// does not report it.
    #[must_use]
    pub fn run_id(&self) -> &str {
        &self.run_id
    }

    /// The uptime of the server process when it reported these facts, in whole seconds. Zero if the
    /// server does not report it.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.uptime.unwrap_or_default()
    }

    /// The server's `maxmemory` in bytes; 0 means that it has no limit, or does not report one.
    #[must_use]
    pub fn max_memory(&self) -> u64 {
        self.max_memory.unwrap_or(0)
    }

    /// The server's `maxclients`; `None` if the server does not report it.
    #[must_use]
    pub fn max_clients(&self) -> Option<u64> {
        self.max_clients
    }

    /// The server's `maxmemory-policy`.
    #[must_use]
    pub fn eviction_policy(&self) -> &str {
        &self.eviction_policy
    }

    /// Whether the node's grants survive a crash.
    #[must_use]
    pub fn persistence(&self) -> Persistence {
        if self.replies_before_fsync && self.has_append_only_file {
            return Persistence::Weak;
        }
        self.configured_persistence
    }

    /// The server's `appendfsync`; `None` if there is no append-only file, or if the client may not
    /// read the option.
    #[must_use]
    pub fn append_fsync(&self) -> Option<&str> {
        self.append_fsync.as_deref()
    }
}

/// Parses a version string. A missing or invalid component becomes 0.
fn parse_version(text: &str) -> Version {
    let mut numbers = text.split('.').map(|part| part.parse().unwrap_or(0));
    let mut next = || numbers.next().unwrap_or(0);
    (next(), next(), next())
}

#[cfg(test)]
mod tests;
