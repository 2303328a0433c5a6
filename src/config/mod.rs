//! Raw options in, validated [`Settings`] out.
//!
//! | file | about |
//! |---|---|
//! | `mod` | the builder: every option as the program gives it |
//! | `table` | each setting by its name, and how it is set and shown; a new setting begins there |
//! | `sources` | files, the environment and flags, which give settings by their names |
//! | `deserialize` | the same settings inside a service's own, by serde |
//! | `nodes`, `node_url` | one node's options, its URL, and the rules for the whole list |
//! | `credentials`, `tls`, `files` | passwords, certificates and keys, and the files that they are in |
//! | `settings` | the settings that result, and the rules between them |
//! | `mistakes` | which mistakes are reported, and where each value was given |

mod credentials;
#[cfg(feature = "serde")]
mod deserialize;
mod node_url;
mod nodes;
mod origins;
#[cfg(feature = "config")]
mod registry;
#[cfg(any(feature = "config", feature = "tls"))]
mod secret_files;
mod settings;
#[cfg(feature = "config")]
mod sources;
#[cfg(feature = "tls")]
mod tls;

use std::fmt::{self, Display};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::error::{SettingOrigin, SettingsError};
use crate::protocol::{LONGEST_LEASE, Quorum, QuorumSize, Retry};
use crate::types::{Eviction, Guarding, Login, NewNodes, Ttl};

use nodes::{ConnectOptions, Parsed, setters};
use origins::{Mistakes, SettingOrigins};
use settings::Values;

pub use nodes::NodeOptions;
#[cfg(feature = "config")]
pub use registry::Setting;
pub use settings::{Fencing, Settings};

pub(crate) use credentials::{Credentials, Password};
pub(crate) use node_url::{Address, Location, NodeUrl};
pub(crate) use nodes::Transport;
pub(crate) use settings::{Keep, LeaseTerms, check};
#[cfg(feature = "tls")]
pub(crate) use tls::TlsClient;

/// Factors from this one on are refused, because they leave too little of a lease.
const DRIFT_FACTOR_MAX: f64 = 0.1;

/// All settings of a client. [`connect`](RedlockBuilder::connect) validates them, and returns the first
/// mistake as a [`SettingsError`] that names the setting, the value and the bound.
///
/// # Defaults
///
/// | setting | default | why |
/// |---|---|---|
/// | `quorum` | n/2 + 1 | the smallest number for which any two quorums have a node in common |
/// | `ttl` | 10 s | a crashed holder blocks others for no longer than a TTL |
/// | `max_ttl` | 20 s | a quarantine lasts for the longest lease, its drift and 2 s: 22.2 s, less than `max_wait` |
/// | `clock_drift_factor`, `clock_drift_floor` | 0.01, 2 ms | the constants that most Redlock implementations use |
/// | `min_validity` | a quarter of the TTL | a lease that is about to expire is of no use |
/// | `node_timeout`, `connect_timeout` | 250 ms, 1 s | small against the TTL, large against a round trip |
/// | `max_wait` | 30 s | a waiter that never gives up hides an outage |
/// | `keep_alive` | yes | a lease must not expire while its holder still works |
/// | `max_hold` | unbounded | only the holder knows how long its work may take |
/// | `retry` | [`Retry::fifo`] | waiters do not poll, because a release notifies the next waiter |
/// | `fencing` | on | only a token lets the protected resource refuse a holder that writes late |
/// | `max_clock_skew` | 60 s | clocks only decide the order of tokens after a loss of data |
/// | `fence_retention` | 10 minutes | longer than clocks differ |
/// | restart guard | on | the vote of a node that forgot a lock could give the lock to a second client |
/// | clock guard | on | the vote of a node whose clock was stepped could do the same |
/// | `key_prefix` | none | the key of a lock is its name, as in other implementations |
/// | `owner` | `host:pid` | the key shows who holds the lock |
#[derive(Clone)]
#[must_use = "a builder does nothing until `connect` is called"]
pub struct RedlockBuilder {
    nodes: Vec<NodeOptions>,
    quorum: QuorumSize,
    next_nodes: Vec<NodeOptions>,
    next_quorum: QuorumSize,
    /// The options for all nodes.
    common: ConnectOptions,
    ttl: Duration,
    max_ttl: Duration,
    owner: Option<String>,
    key_prefix: String,
    values: Values,
    origins: SettingOrigins,
    /// Mistakes found before the values are checked: files that cannot be read, settings that do not exist.
    mistakes: Vec<SettingsError>,
}

/// # Errors
///
/// [`SettingsError::Runtime`] outside of a tokio runtime, where timers and sockets would panic.
pub(crate) fn check_runtime() -> Result<(), SettingsError> {
    Handle::try_current().map(drop).map_err(|_| SettingsError::Runtime {
        problem:
            "none on this thread; await this in `#[tokio::main]` or `Runtime::block_on`, or use the module \
                  `blocking`"
                .to_owned(),
    })
}

/// Shows the hosts, and no secrets.
impl fmt::Debug for RedlockBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedlockBuilder")
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

/// As [`Redlock::builder`](crate::Redlock::builder), for configurations in which the settings may be missing.
impl Default for RedlockBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl RedlockBuilder {
    pub(crate) fn new() -> Self {
        Self {
            nodes: Vec::new(),
            quorum: QuorumSize::Majority,
            next_nodes: Vec::new(),
            next_quorum: QuorumSize::Majority,
            common: ConnectOptions::default(),
            ttl: Duration::from_secs(10),
            max_ttl: Duration::from_secs(20),
            owner: None,
            key_prefix: String::new(),
            values: Values::default(),
            origins: SettingOrigins::default(),
            mistakes: Vec::new(),
        }
    }

    /// The independent Redis masters, 1 to 31. Each is a URL or [`NodeOptions`]:
    /// `redis://[user:password@]host[:port][/db]`, `rediss://` with TLS, or a master by its Sentinels as
    /// `redis+sentinel://[user:password@]host[:port],host[:port],host[:port]/service[/db]`.
    ///
    /// All clients of a lock must name the same nodes, and change them by way of
    /// [`next_nodes`](Self::next_nodes). An even number of nodes works, but tolerates no more failures than
    /// one node fewer.
    pub fn nodes<I>(mut self, nodes: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<NodeOptions>,
    {
        self.nodes = nodes.into_iter().map(Into::into).collect();
        self.given("nodes")
    }

    setters! {
        /// The number of nodes that have to agree; from n/2 + 1 to n.
        quorum(nodes: usize) => quorum = QuorumSize::Exactly(nodes);
    }

    /// The nodes to change to, while clients still use [`nodes`](Self::nodes); 31 at most on both lists
    /// together. A lock then needs a quorum of each list, and so excludes clients of either. A node on both
    /// lists is one node, with its options in `nodes`. An empty list is none.
    ///
    /// Restart every client with both lists. When `redlock members` says that the change is done, restart every
    /// client with only the new list. No node votes for such a client before that.
    pub fn next_nodes<I>(mut self, nodes: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<NodeOptions>,
    {
        self.next_nodes = nodes.into_iter().map(Into::into).collect();
        if self.next_nodes.is_empty() {
            // Without these nodes there is no quorum of them.
            self.next_quorum = QuorumSize::Majority;
        }
        self.given("next_nodes")
    }

    setters! {
        /// The number of [`next_nodes`](Self::next_nodes) that have to agree; from n/2 + 1 to n.
        next_quorum(nodes: usize) => next_quorum = QuorumSize::Exactly(nodes);

        /// The ACL user on every node that names none itself. Needs a password.
        username(username: impl Into<String>) => common.credentials.username = Some(username.into());

        /// The password on every node that has none itself.
        password(password: impl Into<String>) => common.credentials.password = Some(Password::known(password));
    }

    /// A provider that returns the password, and optionally the user, instead of
    /// [`password`](Self::password). Use a provider for credentials that change while the client lives, such
    /// as short-lived tokens of a cloud or of a vault. Where both are set, the one that was set last counts.
    ///
    /// The client calls the provider with the name of the node whenever it makes a connection, and never
    /// while the connection lives. The provider's time counts towards `connect_timeout`. An error, a panic,
    /// or a late answer is [`NodeFailure::Credentials`](crate::NodeFailure::Credentials) of that node, and
    /// the next attempt to connect calls the provider again. The provider's errors are shown, so they must
    /// not contain passwords.
    ///
    /// While synchronous work keeps your runtime busy, another thread connects, to renew locks. That fails if the
    /// provider needs your runtime.
    ///
    /// # Cancel safety
    ///
    /// The provider's future is dropped at the end of `connect_timeout`, and with the client. A provider that
    /// must not be interrupted does its work in a task of its own.
    ///
    /// # Examples
    ///
    /// ```
    /// use redlock_quorum::{Login, Redlock};
    ///
    /// # async fn fetch_token(_: &str) -> Result<String, std::io::Error> { Ok(String::new()) }
    /// let builder = Redlock::builder()
    ///     .nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])
    ///     .credentials(|node| async move {
    ///         let token = fetch_token(&node).await?;
    ///         Ok::<_, std::io::Error>(Login::new(token).username("locks"))
    ///     });
    /// ```
    pub fn credentials<F, T, E>(mut self, provider: F) -> Self
    where
        F: Fn(Arc<str>) -> T + Send + Sync + 'static,
        T: Future<Output = Result<Login, E>> + Send + 'static,
        E: Display,
    {
        self.common.credentials.password = Some(Password::provided(provider));
        self.given("password")
    }

    setters! {
        /// The ACL user on the sentinels of every node that names none itself. Needs a password.
        sentinel_username(username: impl Into<String>) => common.sentinel.username = Some(username.into());

        /// The password on the sentinels of every node that has none itself.
        sentinel_password(password: impl Into<String>) => common.sentinel.password = Some(Password::known(password));
    }

    /// As [`credentials`](Self::credentials), for the sentinels: the provider is called for every connection
    /// to a sentinel, with the name of the node that the sentinel watches.
    pub fn sentinel_credentials<F, T, E>(mut self, provider: F) -> Self
    where
        F: Fn(Arc<str>) -> T + Send + Sync + 'static,
        T: Future<Output = Result<Login, E>> + Send + 'static,
        E: Display,
    {
        self.common.sentinel.password = Some(Password::provided(provider));
        self.given("sentinel_password")
    }

    setters! {
        /// The PEM file of the CAs that sign the nodes' certificates, instead of the CAs that the system trusts.
        /// For nodes with `rediss://` URLs, which need the feature `tls`.
        tls_ca_file(path: impl Into<PathBuf>) => common.tls.ca_file = Some(path.into());

        /// The PEM file of the client's certificate, followed by the certificates between it and a CA that the
        /// nodes trust. Needs [`tls_key_file`](Self::tls_key_file).
        tls_cert_file(path: impl Into<PathBuf>) => common.tls.cert_file = Some(path.into());

        /// The PEM file of the client certificate's private key; PKCS #8, PKCS #1 or SEC 1, not encrypted.
        tls_key_file(path: impl Into<PathBuf>) => common.tls.key_file = Some(path.into());

        /// The host name in the nodes' certificates, instead of the host of each URL.
        tls_server_name(name: impl Into<String>) => common.tls.server_name = Some(name.into());

        /// The beginning of the keys of all locks, such as `app:`. At most 64 bytes without control characters,
        /// not beginning with `redlock-quorum:`.
        ///
        /// A lock is its key: the lock `job` of a client with the prefix `app:` is the lock `app:job` of a client
        /// without a prefix, with the same fencing tokens and the same wait queue. Clients with different
        /// prefixes do not exclude each other. A change of the prefix makes other locks: clients with the old
        /// prefix and clients with the new one do not exclude each other, and the tokens of a new lock need not
        /// be larger than the tokens of the old one.
        ///
        /// The prefix separates the names of locks and nothing else. The library's internal keys and channels
        /// begin with `redlock-quorum:` for all clients of a node, so an ACL user who is restricted to the keys
        /// of one prefix needs `~redlock-quorum:*` and `&redlock-quorum:wake:*` as well. Clients that must share
        /// nothing need databases or nodes of their own.
        key_prefix(prefix: impl Into<String>) => key_prefix = prefix.into();

        /// The label that names the holder to anybody who inspects a lock's key; 1 to 128 bytes without control
        /// characters, and not `leader:TERM:MILLISECONDS:VALUE`, by which leaders are known.
        owner(label: impl Into<String>) => owner = Some(label.into());

        /// Time to live of a lease, in whole milliseconds; from 10 ms to `max_ttl`. Each lock may set its own
        /// TTL.
        ttl(ttl: Duration) => ttl = ttl;

        /// The longest TTL that any lock may ask for; from 10 ms to 24 h. A node that may have forgotten locks is
        /// in quarantine for a little longer than the largest `max_ttl` of all clients of the nodes, up to 20 s.
        max_ttl(max_ttl: Duration) => max_ttl = max_ttl;

        /// The validity that a lease must have left when the lock is acquired; below the TTL.
        min_validity(min_validity: Duration) => values.min_validity = Some(min_validity);

        /// Share of the TTL by which clocks may run apart; from 0 to below 0.1.
        clock_drift_factor(factor: f64) => values.drift.factor = factor;

        /// A constant added to the drift, because Redis expires keys by the millisecond; below the TTL.
        clock_drift_floor(floor: Duration) => values.drift.floor = floor;

        /// Longest time that one attempt waits for the answers of the nodes; above zero and below the TTL.
        node_timeout(timeout: Duration) => values.node_timeout = timeout;

        /// Longest time for a connection to one node to become usable; above zero.
        connect_timeout(timeout: Duration) => values.connect_timeout = timeout;

        /// Whether leases are renewed while they are held. The first renewal comes after a third of the TTL, and
        /// after 6.7 s at most. It is repeated until the deadline. Without renewal, a lease expires a TTL after it was
        /// acquired or last extended.
        keep_alive(keep_alive: bool) => values.keep.alive = keep_alive;

        /// The longest time that a lock may be held; at least 10 ms. The lock is released after this time, and
        /// its holder is notified as of any other loss. The limit bounds how long a holder that hangs, but still
        /// renews, blocks others.
        max_hold(max_hold: Duration) => values.keep.max_hold = Some(max_hold);

        /// Whether locks carry fencing tokens. All clients of a resource that checks tokens must use the same
        /// setting.
        fencing(fencing: Fencing) => values.fencing = fencing;

        /// The largest distance of the client's wall clock from the median of the nodes' clocks; above zero. A
        /// client beyond it is refused fencing tokens.
        max_clock_skew(skew: Duration) => values.max_clock_skew = skew;

        /// The time for which nodes keep the highest token of a resource that nobody locks any more; at most 3650
        /// days, and at least three times `max_clock_skew` and five minutes, which is the default where it is more than
        /// ten minutes. Tokens grow after that time as well, because a node remembers the highest token that it has
        /// removed. A longer time costs the nodes some 120 bytes for each name.
        fence_retention(retention: Duration) => values.fence_retention = Some(retention);

        /// Turns the restart guard off: grants count at once, even of nodes that may have forgotten locks because
        /// they restarted without keeping every write, lost their data, or were promoted. **Two clients can then
        /// hold one lock at the same time.** For nodes whose restarts are delayed by other means, and for
        /// benchmarks.
        dangerous_no_restart_guard() => values.restart_guard = Guarding::Off;

        /// Turns the clock guard off: grants count also when the node's clock was stepped ahead, or ran too fast,
        /// while locks were held. **Two clients can then hold one lock at the same time.** For benchmarks, and
        /// for nodes whose clocks are never stepped.
        dangerous_no_clock_guard() => values.clock_guard = Guarding::Off;

        /// Lets nodes vote that have a `maxmemory` and a `maxmemory-policy` other than `noeviction`. **Such a
        /// node evicts locks when its memory is full, and two clients can then hold one lock at the same time.**
        dangerous_allow_eviction() => values.eviction = Eviction::Allowed;

        /// Lets nodes vote at once that have no record of earlier clients, because you know that nobody has locks
        /// there. For tests that start a server, and for development. **A node that has lost its data has no record
        /// either, and two clients can then hold one lock at the same time.** For a node with a record, nothing
        /// changes.
        dangerous_no_locks_on_new_nodes() => values.new_nodes = NewNodes::Free;

        /// Longest time that `lock` waits in total; zero means a single attempt.
        max_wait(max_wait: Duration) => values.max_wait = max_wait;
    }

    /// How `lock` waits for a lock that another owner holds.
    pub fn retry(mut self, retry: Retry) -> Self {
        for setting in [
            "retry.strategy",
            "retry.first",
            "retry.longest",
            "retry.attempts",
        ] {
            self.origins.set(setting, SettingOrigin::Code);
        }
        self.values.retry = retry;
        self.given("retry.delay")
    }

    /// Makes a client that only looks, for monitoring and tools. Such a client may name a part of the nodes,
    /// or other nodes than those that take locks, because it announces neither its nodes nor its `max_ttl`.
    /// Other clients would take these for a sign that a node was replaced, and count no vote of that node for
    /// a while.
    ///
    /// The client may call [`inspect`](crate::Redlock::inspect), [`survey`](crate::Redlock::survey),
    /// [`nodes`](crate::Redlock::nodes), [`leader`](crate::Election::leader) and
    /// [`watch`](crate::Election::watch). Locks of every kind fail with
    /// [`LockError::OnlyLooks`](crate::LockError::OnlyLooks), because no node would know of their leases.
    /// [`NodeStatus::failure`](crate::NodeStatus::failure) says whether a node would vote for a client with
    /// the same settings that takes locks.
    ///
    /// The client still writes into a node's record what it sees of that node, such as a restart, because
    /// this protects everybody.
    pub fn only_looks(mut self) -> Self {
        self.values.only_looks = true;
        self
    }

    /// Checks everything that was given.
    ///
    /// # Errors
    ///
    /// Returns all mistakes, at least one: first those in a settings file, in the order of the file. A value
    /// is not checked if its bounds depend on another value that is wrong.
    pub fn settings(mut self) -> Result<Settings, Vec<SettingsError>> {
        let mut mistakes = Mistakes {
            origins: &self.origins,
            found: std::mem::take(&mut self.mistakes),
        };
        let nodes = nodes::parse_all(&self.nodes, &self.next_nodes, &self.common, &mut mistakes);
        let quorum = self.joint_quorum(nodes.as_ref(), &mut mistakes);
        self.check_ranges(&mut mistakes);
        let owner = mistakes.sift(settings::parse_owner(self.owner));
        let key_prefix = mistakes.sift(settings::parse_prefix(&self.key_prefix));
        let (Some(Parsed { nodes, .. }), Some(quorum), Some(owner), Some(key_prefix), []) =
            (nodes, quorum, owner, key_prefix, &mistakes.found[..])
        else {
            return Err(mistakes.into_sorted());
        };
        Ok(Settings {
            are_here: nodes.iter().all(|node| node.location.is_this_machine()),
            nodes,
            quorum,
            ttl: Ttl::from_duration(self.ttl),
            max_ttl: Ttl::from_duration(self.max_ttl),
            owner,
            key_prefix,
            values: self.values,
            process: std::process::id(),
            #[cfg(feature = "config")]
            common: self.common,
            #[cfg(feature = "config")]
            origins: self.origins,
        })
    }

    /// The quorum that a lock needs: of the present list, and of the next if there is one.
    fn joint_quorum(&self, nodes: Option<&Parsed>, mistakes: &mut Mistakes<'_>) -> Option<Quorum> {
        let present = mistakes.sift(nodes::present_quorum(self.nodes.len(), self.quorum));
        if self.next_nodes.is_empty()
            && let QuorumSize::Exactly(quorum) = self.next_quorum
        {
            mistakes.note(SettingsError::Malformed {
                setting: "next_quorum",
                value: quorum.to_string(),
                expected: "given together with next_nodes",
            });
        }
        mistakes.sift(nodes?.quorum(present?, self.next_quorum))
    }

    /// Checks the values that have bounds and nothing to parse.
    fn check_ranges(&self, mistakes: &mut Mistakes<'_>) {
        let values = &self.values;
        let bound = format!("between {:?} and {LONGEST_LEASE:?}", Ttl::MIN);
        let is_in_range = (Ttl::MIN..=LONGEST_LEASE).contains(&self.max_ttl);
        mistakes.sift(check("max_ttl", self.max_ttl, is_in_range, bound));

        let factor = values.drift.factor;
        let bound = format!("at least 0 and below {DRIFT_FACTOR_MAX}");
        let is_in_range = (0.0..DRIFT_FACTOR_MAX).contains(&factor);
        mistakes.sift(check(
            "clock_drift_factor",
            format_args!("{factor}"),
            is_in_range,
            bound,
        ));

        for (setting, value) in [
            ("max_clock_skew", values.max_clock_skew),
            ("connect_timeout", values.connect_timeout),
        ] {
            mistakes.sift(check(setting, value, !value.is_zero(), "above zero"));
        }
        mistakes.sift(values.check_retention());
        let max_ttl = Ttl::from_duration(self.max_ttl);
        mistakes.sift(LeaseTerms::check(
            max_ttl,
            values.drift,
            self.ttl,
            values.min_validity,
        ));

        let timeout = values.node_timeout;
        let bound = format!("above zero and below the ttl of {:?}", self.ttl);
        let is_in_range = !timeout.is_zero() && timeout < self.ttl;
        mistakes.sift(check("node_timeout", timeout, is_in_range, bound));
        mistakes.sift(values.keep.check());
        self.check_retry(mistakes);
    }

    /// Refuses settings of another strategy than that which applies.
    fn check_retry(&self, mistakes: &mut Mistakes<'_>) {
        let (unused, strategy) = settings::unused(self.values.retry.strategy);
        for setting in unused {
            let bound = format!("left out unless retry.strategy is {strategy:?}");
            let is_left_out = matches!(
                self.origins.of(setting),
                SettingOrigin::Default | SettingOrigin::Code
            );
            mistakes.sift(check(setting, format_args!("given"), is_left_out, bound));
        }
    }

    /// As [`settings`](Self::settings), but returns only the first mistake.
    pub(crate) fn validate(self) -> Result<Settings, SettingsError> {
        // The list is never empty; the fallback only satisfies the type.
        self.settings().map_err(|mistakes| {
            mistakes
                .into_iter()
                .next()
                .unwrap_or(SettingsError::NoNodes)
        })
    }

    /// The program itself has given this setting.
    fn given(mut self, setting: &'static str) -> Self {
        self.origins.set(setting, SettingOrigin::Code);
        self
    }

    /// Forgets the nodes, and what concerns them alone.
    #[cfg(feature = "testing")]
    pub(crate) fn without_nodes(self) -> Self {
        let Self {
            nodes,
            quorum,
            next_nodes,
            next_quorum,
            common,
            ..
        } = Self::new();
        Self {
            nodes,
            quorum,
            next_nodes,
            next_quorum,
            common,
            ..self
        }
    }
}

/// Settings that are not valid together are in `tests/bad_input.rs`.
#[cfg(test)]
mod tests;
