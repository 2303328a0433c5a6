//! The client, of which a service needs one.

mod token_lock;

use std::collections::BTreeSet;
use std::fmt;
#[cfg(not(feature = "config"))]
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Machine;
use crate::config::{NodeOptions, RedlockBuilder, Settings, check, check_runtime};
use crate::counters::Stats;
#[cfg(feature = "config")]
use crate::error::SettingOrigin;
use crate::error::{LockError, ReadyError, SettingsError};
use crate::group::{Internet, Network};
use crate::lease::Coordinator;
use crate::lock::{Election, Guard, Lock, Multi, Mutex, RwLock, Semaphore};
use crate::monitoring::{
    Declared, Holder, Inspection, LockState, NodeResult, NodeStatus, NodeSurvey, Removal,
};
use crate::types::{Ambient, Claim, FoundValue};

pub use token_lock::{Taking, TokenLock};

/// How often [`Redlock::ready`] looks.
const READY_LOOK: Duration = Duration::from_millis(50);

/// A client of N independent Redis masters. Cheap to clone; a service needs one.
///
/// Each node has one connection and one background task; one more task renews all leases. The tasks end when
/// the last clone and the last guard are dropped and all pending releases are finished. A guard may outlive
/// its `Redlock`: the guard keeps working, and its lease is still renewed.
///
/// **Connect once in each tokio runtime**, not in a static that several `#[tokio::test]`s share. The
/// background tasks run in the runtime in which the client was connected. Locks may be acquired and held in
/// other runtimes as long as the client's runtime runs. When the client's runtime ends, the client ends too:
/// its locks are lost at once ([`Loss::RuntimeEnded`](crate::Loss::RuntimeEnded)), further attempts fail with
/// [`LockError::RuntimeEnded`](crate::LockError::RuntimeEnded), and [`nodes`](Redlock::nodes) reports the
/// reason.
#[derive(Clone)]
pub struct Redlock {
    pub(crate) coordinator: Arc<Coordinator>,
}

/// Nothing implements this. Its message is what the compiler says of a call that needs the feature.
#[cfg(not(feature = "config"))]
#[diagnostic::on_unimplemented(
    message = "this function needs the feature `config` of redlock-quorum",
    label = "write in Cargo.toml: redlock-quorum = {{ ..., features = [\"config\"] }}"
)]
pub trait FeatureConfig {}

/// Has a lifetime, because the compiler refuses other bounds that nothing fulfils where they are written.
#[cfg(not(feature = "config"))]
#[derive(Debug)]
pub struct NoFeature<'a>(PhantomData<&'a ()>);

impl Redlock {
    /// Connects with default settings; [`RedlockBuilder`] lists all settings.
    ///
    /// # Errors
    ///
    /// A [`SettingsError`] when the list of nodes is invalid. A node that is down is no error: the vote of
    /// the node is lost until it is back, and the client keeps trying to connect in the background.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), redlock_quorum::Error> {
    /// use redlock_quorum::Redlock;
    ///
    /// let redlock = Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]).await?;
    /// let guard = redlock.lock("invoice:42").await?;
    /// // ... the protected work ...
    /// guard.finish().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn connect<I>(urls: I) -> Result<Self, SettingsError>
    where
        I: IntoIterator,
        I::Item: Into<NodeOptions>,
    {
        Self::builder().nodes(urls).connect().await
    }

    /// Makes a client at once, with default settings, which connects in the background; see
    /// [`RedlockBuilder::connect_lazy`]. For statics.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect), and [`SettingsError::Runtime`] outside of a tokio runtime.
    pub fn connect_lazy<I>(urls: I) -> Result<Self, SettingsError>
    where
        I: IntoIterator,
        I::Item: Into<NodeOptions>,
    {
        Self::builder().nodes(urls).connect_lazy()
    }

    /// Connects with the settings of a TOML file; `redlock.example.toml` shows every setting.
    ///
    /// # Errors
    ///
    /// The first mistake in the file, with its line and column; [`RedlockBuilder::settings`] returns all of
    /// them.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    #[cfg(feature = "config")]
    pub async fn from_file(path: impl AsRef<std::path::Path>) -> Result<Self, SettingsError> {
        Self::builder().file(path).connect().await
    }

    /// Needs the feature `config`, which the compiler's message names.
    #[cfg(not(feature = "config"))]
    #[expect(
        clippy::unused_async,
        reason = "as the real one, so that nothing else is wrong with the call"
    )]
    pub async fn from_env() -> Result<Self, SettingsError>
    where
        for<'a> NoFeature<'a>: FeatureConfig,
    {
        unreachable!("nothing implements the trait")
    }

    /// Connects with the settings of the environment: `REDLOCK_NODES` is a list with commas, and
    /// [`RedlockBuilder::environment`] tells of the others.
    ///
    /// # Errors
    ///
    /// The first mistake, with the variable's name.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    #[cfg(feature = "config")]
    pub async fn from_env() -> Result<Self, SettingsError> {
        let connected = Self::builder().environment().connect().await;
        connected.map_err(|mistake| {
            if mistake != SettingsError::NoNodes {
                return mistake;
            }
            let variable = "REDLOCK_NODES".into();
            mistake.at(&SettingOrigin::Environment { variable })
        })
    }

    /// Returns a builder with default settings.
    pub fn builder() -> RedlockBuilder {
        RedlockBuilder::new()
    }

    /// Waits its turn, for at most `max_wait` (30 s by default), and locks. The lease is renewed as long as
    /// the guard lives. Settings come before the `.await`. The name follows the rules of
    /// [`mutex`](Redlock::mutex).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn charge(fence: i64) -> Result<(), redlock_quorum::Error> { Ok(()) }
    /// # async fn example(redlock: redlock_quorum::Redlock) -> Result<(), redlock_quorum::Error> {
    /// use std::time::Duration;
    ///
    /// let guard = redlock.lock("invoice:42").max_wait(Duration::from_secs(5)).await?;
    /// charge(guard.fence()).await?;
    /// guard.finish().await?; // an error if the lock was lost under the work
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, name: impl AsRef<str>) -> Lock {
        Lock::new(self.mutex(name))
    }

    /// Locks if nobody holds the lock, and gives `None` if somebody does. Does not wait, unless
    /// [`max_wait`](Lock::max_wait) says how long. Whatever else is wrong, such as too few nodes that answer,
    /// is an error.
    ///
    /// Keep the guard in a variable while you work: `is_some()` and `let Some(_) = ... else` drop it, and so
    /// release the lock at once. And `if let Ok(guard)`, as with a mutex of the standard library, also matches the
    /// `Ok(None)` of a lock that somebody else holds.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn write_report() {}
    /// # async fn example(redlock: redlock_quorum::Redlock) -> Result<(), redlock_quorum::Error> {
    /// let Some(guard) = redlock.try_lock("nightly-report").await? else {
    ///     return Ok(()); // another host writes it
    /// };
    /// write_report().await;
    /// guard.finish().await
    /// # }
    /// ```
    pub fn try_lock(&self, name: impl AsRef<str>) -> Lock<Option<Guard>> {
        self.lock(name).if_free()
    }

    /// Locks the name for a reader. Any number of readers can hold it at the same time. A writer takes it by
    /// [`lock`](Redlock::lock), and excludes them all. See [`RwLock`].
    pub fn lock_shared(&self, name: impl AsRef<str>) -> Lock {
        Lock::new(self.rwlock(name).map(|lock| lock.for_reader()))
    }

    /// As [`lock_shared`](Redlock::lock_shared), but does not wait, and gives `None` if a writer holds the
    /// lock; see [`try_lock`](Redlock::try_lock).
    pub fn try_lock_shared(&self, name: impl AsRef<str>) -> Lock<Option<Guard>> {
        self.lock_shared(name).if_free()
    }

    /// Locks several names at once: all or none. Their order does not matter. See [`Multi`].
    pub fn lock_all<I>(&self, names: I) -> Lock
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        Lock::new(self.multi(names))
    }

    /// As [`lock_all`](Redlock::lock_all), but does not wait, and gives `None` if somebody holds one of the
    /// names; see [`try_lock`](Redlock::try_lock).
    pub fn try_lock_all<I>(&self, names: I) -> Lock<Option<Guard>>
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        self.lock_all(names).if_free()
    }

    /// Takes one of the permits of this name. At most `permits` clients hold one at the same time. See
    /// [`Semaphore`], whose guard also knows the number of the permit.
    pub fn permit(&self, name: impl AsRef<str>, permits: usize) -> Lock {
        Lock::new(self.semaphore(name, permits))
    }

    /// As [`permit`](Redlock::permit), but does not wait, and gives `None` if no permit is free; see
    /// [`try_lock`](Redlock::try_lock).
    pub fn try_permit(&self, name: impl AsRef<str>, permits: usize) -> Lock<Option<Guard>> {
        self.permit(name, permits).if_free()
    }

    /// Makes a lock of this name: 1 to 512 bytes of UTF-8 without control characters. Neither the name nor
    /// [`key_prefix`](RedlockBuilder::key_prefix) + name may begin with `redlock-quorum:`.
    ///
    /// The Redis key is the prefix followed by the name. Most other Redlock implementations use the same key,
    /// so that their clients and ours exclude each other.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks these rules.
    pub fn mutex(&self, name: impl AsRef<str>) -> Result<Mutex, SettingsError> {
        Mutex::new(Arc::clone(&self.coordinator), name.as_ref())
    }

    /// Makes a lock of several resources, which are acquired all or none: 1 to 64 names, in any order. Each
    /// name follows the rules of [`mutex`](Redlock::mutex), and is the same lock as the mutex of this name.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when a name breaks these rules or occurs twice, and
    /// [`SettingsError::OutOfRange`] when there is no name or there are too many.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn transfer(token: u64) -> Result<(), std::io::Error> { Ok(()) }
    /// # async fn example(redlock: redlock_quorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let accounts = redlock.multi(["account:7", "account:3"])?;
    /// accounts.run(async |lease| transfer(lease.fencing_token().get()).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn multi<I>(&self, names: I) -> Result<Multi, SettingsError>
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        Multi::new(Arc::clone(&self.coordinator), names)
    }

    /// Makes a lock of this name for readers and writers. The name follows the rules of
    /// [`mutex`](Redlock::mutex), and the writer is the same lock as the mutex of this name.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks these rules.
    pub fn rwlock(&self, name: impl AsRef<str>) -> Result<RwLock, SettingsError> {
        RwLock::new(Arc::clone(&self.coordinator), name.as_ref())
    }

    /// Makes a semaphore of this name with 1 to 64 permits. The name follows the rules of
    /// [`mutex`](Redlock::mutex), but is not the same lock as the mutex of this name.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks these rules, and [`SettingsError::OutOfRange`] when
    /// the number of permits does.
    pub fn semaphore(
        &self,
        name: impl AsRef<str>,
        permits: usize,
    ) -> Result<Semaphore, SettingsError> {
        Semaphore::new(Arc::clone(&self.coordinator), name.as_ref(), permits)
    }

    /// Makes an election of this name. The name follows the rules of [`mutex`](Redlock::mutex), and a leader
    /// holds the lock that the mutex of this name would.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks these rules, and [`SettingsError::OutOfRange`] when
    /// fencing is [off](crate::Fencing::Off).
    pub fn election(&self, name: impl AsRef<str>) -> Result<Election, SettingsError> {
        Election::new(Arc::clone(&self.coordinator), name.as_ref())
    }

    /// The nodes as this client sees them now, in the order of the configuration. Sends nothing.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeStatus> {
        self.coordinator.nodes.known()
    }

    /// How many nodes make a quorum, at least.
    #[must_use]
    pub fn quorum(&self) -> usize {
        self.coordinator.settings().quorum.needed()
    }

    /// Whether enough votes count for a lock now, also while the node list changes. For health checks:
    /// without a quorum, no lock can be taken. A node whose memory is full counts, but grants no new lock. Sends
    /// nothing.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.coordinator.nodes.present_votes().are_enough()
    }

    /// Waits until there is a [quorum](Self::has_quorum) that answers, for `limit` and a `node_timeout` at most. A service
    /// that calls this at its start fails with the reason, and not with its first lock.
    ///
    /// New nodes have no vote for 22 s, unless they were declared new.
    ///
    /// # Errors
    ///
    /// [`ReadyError`] says why each vote is lost, and what to do about it.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(redlock: redlock_quorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// redlock.ready(std::time::Duration::from_secs(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn ready(&self, limit: Duration) -> Result<(), ReadyError> {
        let nodes = &self.coordinator.nodes;
        let until = nodes.now() + limit;
        let ready = async {
            loop {
                let votes = nodes.answering_votes().await;
                if votes.are_enough() {
                    return Ok(());
                }
                if until <= nodes.now() {
                    return Err(ReadyError::new(limit, votes));
                }
                tokio::time::sleep(READY_LOOK).await;
            }
        };
        nodes.with_timers(ready).await
    }

    /// Counters of this client since it was connected. Sends nothing and acquires no lock.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let nodes = &self.coordinator.nodes;
        let failures = nodes.known().into_iter();
        let mut stats = nodes
            .counts
            .stats(failures.map(|known| known.failure().cloned()));
        for (node, stats) in nodes.ids().zip(&mut stats.nodes) {
            stats.releases_pending = nodes.node(node).pending_releases() as u64;
        }
        stats
    }

    /// Measures every node, for people and monitoring: asks each node 50 times for its time, then for the
    /// number of its clients, and writes five times to a key of its own. Then waits at most `node_timeout` to
    /// learn which nodes the other clients use.
    ///
    /// The survey first waits until the first attempt to connect to each node has ended. To a distant node it
    /// then takes half a second and some seven round trips. A node that does not answer one of these
    /// questions within `connect_timeout` is not asked further.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; the key that is written is no lock, and expires within a second.
    pub async fn survey(&self) -> Vec<NodeSurvey> {
        let nodes = &self.coordinator.nodes;
        nodes.with_timers(nodes.survey()).await
    }

    /// Whether this machine's clock is near enough to those of the nodes for a lock with a fencing token.
    /// `lock` fails with the same error.
    ///
    /// # Errors
    ///
    /// [`LockError::ClockSkew`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn check_clock(&self) -> Result<(), LockError> {
        let Coordinator { nodes, tokens, .. } = &*self.coordinator;
        nodes.observed().await;
        nodes.with_timers(tokens.check_clock()).await
    }

    /// The longest `max_ttl` of all clients, as far as this client knows, and 20 s at most. Only clients of an
    /// earlier version can raise it further. A node that may have forgotten locks is in quarantine for this
    /// time, its drift and 2 s.
    #[must_use]
    pub fn longest_max_ttl(&self) -> Duration {
        self.coordinator.nodes.longest_max_ttl()
    }

    /// Asks every node who holds a resource. For people and tests: the answer may be outdated when it
    /// arrives.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks the rules of [`mutex`](Redlock::mutex). A node that
    /// does not answer is no error: the [`Inspection`] contains the reason.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn inspect(&self, name: impl AsRef<str>) -> Result<Inspection, SettingsError> {
        self.coordinator.settings().check_runtime()?;
        let claim = self.coordinator.settings().exclusive(name.as_ref())?;
        Ok(self.coordinator.nodes.inspect(claim).await)
    }

    /// Says who holds a lock, and `None` if nobody does. If several readers hold it, the answer is the one
    /// whose lease lasts longest. For people and tests: the answer may be outdated when it arrives.
    ///
    /// Returns as soon as enough nodes have replied. The remaining time and the readers are those
    /// that these nodes confirm; [`inspect`](Redlock::inspect) awaits all nodes, and says more.
    ///
    /// # Errors
    ///
    /// [`LockError::NoQuorum`] if too few nodes say who holds the lock, and [`LockError::Invalid`] when the
    /// name breaks the rules of [`mutex`](Redlock::mutex).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn holder(&self, name: impl AsRef<str>) -> Result<Option<Holder>, LockError> {
        self.coordinator.nodes.observed().await;
        self.coordinator.settings().check_runtime()?;
        let claim = self.coordinator.settings().exclusive(name.as_ref())?;
        let is_known = |seen: &Inspection| seen.state() != LockState::Unknown;
        let seen = self.coordinator.nodes.inspect_until(claim, is_known).await;
        match seen.state() {
            LockState::Held(holder) => Ok(Some(holder)),
            LockState::HeldByReaders(readers) => {
                Ok(readers.into_iter().max_by_key(Holder::remaining))
            }
            LockState::NotHeld => Ok(None),
            LockState::Unknown => Err(LockError::NoQuorum {
                resource: seen.resource().to_owned(),
                needed: seen.quorum(),
                votes: self.coordinator.nodes.votes_of(&seen),
            }),
        }
    }

    /// Searches every node for locks and semaphores whose names begin with `beginning`, which may be empty.
    /// For operators: a search looks at every key of the nodes, a thousand at a time, and its user needs the
    /// permission for `SCAN`. A node names about 10,000 keys at most, also keys that are no locks.
    /// [`inspect`](Redlock::inspect) says who holds a lock.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn search(&self, beginning: impl AsRef<str>) -> Vec<NodeResult<BTreeSet<String>>> {
        self.coordinator.nodes.names(beginning.as_ref()).await
    }

    /// Asks every node which clients of this library are connected to it: program, process and host of each,
    /// as `web, process 812, at 10.0.0.7`. A client that is connected to only some of the nodes uses another
    /// list of nodes. The user needs the permission for `CLIENT LIST`.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn clients(&self) -> Vec<NodeResult<BTreeSet<String>>> {
        self.coordinator.nodes.clients().await
    }

    /// Asks every node who holds the permits of a semaphore. Returns one [`Inspection`] for each slot, in the
    /// order of the slots. They have no [fences](crate::NodeInspection::fence), because a semaphore has one for
    /// all its slots.
    ///
    /// # Errors
    ///
    /// As [`semaphore`](Redlock::semaphore).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn inspect_semaphore(
        &self,
        name: impl AsRef<str>,
        permits: usize,
    ) -> Result<Vec<Inspection>, SettingsError> {
        self.coordinator.settings().check_runtime()?;
        let semaphore = self.semaphore(name, permits)?.resource().clone();
        let inspected = (0..permits).map(|slot| {
            self.coordinator
                .nodes
                .inspect(Claim::slot(&semaphore, slot))
        });
        Ok(futures::future::join_all(inspected).await)
    }

    /// Removes the key of a lock from every node that answers, whoever holds the lock. **The holder does not
    /// notice before its next renewal or its deadline**, and until then a second client can hold the lock
    /// too. For an operator who knows that the holder is gone and does not want to wait for the TTL. Readers
    /// stay.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks the rules of [`mutex`](Redlock::mutex).
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the key may have been removed from some nodes only.
    pub async fn dangerous_break(
        &self,
        name: impl AsRef<str>,
    ) -> Result<Vec<NodeResult<Removal>>, SettingsError> {
        let claim = self.coordinator.settings().exclusive(name.as_ref())?;
        self.remove(&claim, |_| true).await
    }

    /// As [`dangerous_break`](Redlock::dangerous_break), for the readers of a lock: on each node the 64 that
    /// stay longest.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks the rules of [`mutex`](Redlock::mutex).
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, some readers may have been removed, or from some nodes only.
    pub async fn dangerous_break_readers(
        &self,
        name: impl AsRef<str>,
    ) -> Result<Vec<NodeResult<Removal>>, SettingsError> {
        let key = self.coordinator.settings().resource(name.as_ref())?;
        self.remove(&Claim::Shared { key }, |_| true).await
    }

    /// As [`dangerous_break`](Redlock::dangerous_break), for one permit of a semaphore: the one at `slot` in
    /// the result of [`inspect_semaphore`](Redlock::inspect_semaphore).
    ///
    /// # Errors
    ///
    /// As [`semaphore`](Redlock::semaphore), and [`SettingsError::OutOfRange`] when the semaphore has no such
    /// slot.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the key may have been removed from some nodes only.
    pub async fn dangerous_break_slot(
        &self,
        name: impl AsRef<str>,
        permits: usize,
        slot: usize,
    ) -> Result<Vec<NodeResult<Removal>>, SettingsError> {
        let semaphore = self.semaphore(name, permits)?.resource().clone();
        let bound = format!("below {permits}, the number of permits");
        check("slot", slot, slot < permits, bound)?;
        self.remove(&Claim::slot(&semaphore, slot), |_| true).await
    }

    /// As [`dangerous_break`](Redlock::dangerous_break), for the lock or the permit of an [`Inspection`], and
    /// only if the owners that the inspection found still have it. For an operator who was shown the holder
    /// before the decision: whoever has taken the lock since then keeps it.
    ///
    /// # Errors
    ///
    /// There is no tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the key may have been removed from some nodes only.
    pub async fn dangerous_break_seen(
        &self,
        seen: &Inspection,
    ) -> Result<Vec<NodeResult<Removal>>, SettingsError> {
        self.remove(seen.claim(), |owner| seen.has(owner)).await
    }

    /// As [`dangerous_break_seen`](Redlock::dangerous_break_seen), for the readers that an [`Inspection`]
    /// found.
    ///
    /// # Errors
    ///
    /// There is no tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, some readers may have been removed, or from some nodes only.
    pub async fn dangerous_break_seen_readers(
        &self,
        seen: &Inspection,
    ) -> Result<Vec<NodeResult<Removal>>, SettingsError> {
        let readers = Claim::Shared {
            key: seen.claim().keys()[0].clone(),
        };
        self.remove(&readers, |owner| seen.has(owner)).await
    }

    async fn remove(
        &self,
        claim: &Claim,
        is_meant: impl Fn(&FoundValue) -> bool,
    ) -> Result<Vec<NodeResult<Removal>>, SettingsError> {
        self.coordinator.settings().check_runtime()?;
        Ok(self.coordinator.nodes.break_lock(claim, is_meant).await)
    }

    /// Declares that all nodes are new and that nobody holds a lock on them. Their votes then count at once
    /// instead of after a quarantine. `redlock init` calls this.
    ///
    /// **If a declared node has forgotten locks, two clients can hold the same lock at the same time.** A
    /// node refuses the declaration if it has evidence that it is not new; [`Declared`] lists the reasons.
    ///
    /// The declaration of a node is valid until the node may forget locks again: until its next restart, if
    /// the node does not keep every write (`appendfsync always`) or has replicas. Connected clients notice
    /// the declaration within seconds.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, only some nodes may have been declared new.
    pub async fn dangerous_declare_new(&self) -> Vec<NodeResult<Declared>> {
        self.coordinator.nodes.declare_new().await
    }

    /// Deletes what clients have announced to the nodes: which nodes and quorum each client uses, and its
    /// longest lease. Running clients announce again within seconds. `redlock nodes forget` calls this.
    ///
    /// For an operator who knows that **no running client uses other nodes or a longer `max_ttl`**: if such a
    /// client still runs, two clients can hold the same lock at the same time. Without this call, a node
    /// forgets a client by itself a little more than the client's `max_ttl` after its last announcement,
    /// because all its leases must have expired by then.
    ///
    /// [`NodeResult::result`] contains the reason if a node could not be asked or did not answer.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, only some nodes may have forgotten their clients.
    pub async fn dangerous_forget_clients(&self) -> Vec<NodeResult<()>> {
        self.coordinator.nodes.forget_clients().await
    }

    /// Refuses further locks, ends all waits, releases all held locks, and waits until the nodes have
    /// answered all releases. The wait for a node ends early when the node answers no release for
    /// `connect_timeout`, and at once when there is no connection to it.
    ///
    /// Call `shutdown` before the runtime ends. Without it, the locks are released as the runtime ends, but
    /// nobody waits for the answers: on a node that misses a release, the lock lasts until its TTL has
    /// passed.
    ///
    /// Guards that still exist see a loss, [`Loss::ShutDown`](crate::Loss::ShutDown). End the tasks that are about to
    /// take a lock before: if the process exits at once, what they have just asked for lasts until its TTL. With another
    /// [`Retry`](crate::Retry) than FIFO, waits end only after their current pause.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; the client stays shut down.
    pub async fn shutdown(&self) {
        self.coordinator
            .shut_down(self.coordinator.settings().values.connect_timeout)
            .await;
    }
}

/// Shows the hosts, and no secrets.
impl fmt::Debug for Redlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self
            .coordinator
            .settings()
            .nodes
            .iter()
            .map(|node| &node.name)
            .collect();
        f.debug_struct("Redlock")
            .field("nodes", &nodes)
            .finish_non_exhaustive()
    }
}

impl RedlockBuilder {
    /// Checks the settings and connects; see [`Redlock::connect`]. Returns when the client has tried to
    /// connect to every node, or `node_timeout` after a quorum is connected. Then waits until the client has
    /// announced its nodes: at most `node_timeout` for all connected nodes, and `connect_timeout` more for a quorum.
    ///
    /// # Errors
    ///
    /// The first setting that is out of its bounds, and [`SettingsError::Runtime`] outside of a tokio
    /// runtime.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    pub async fn connect(self) -> Result<Redlock, SettingsError> {
        check_runtime()?;
        Ok(self
            .validate()?
            .connect_by(Arc::new(Machine), &Internet)
            .await)
    }

    /// Makes a client at once, which connects in the background. Its first lock waits until it has tried to,
    /// as `connect` does. For statics and constructors that are not `async`.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect), and [`SettingsError::Runtime`] outside of a tokio runtime.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::sync::LazyLock;
    ///
    /// use redlock_quorum::Redlock;
    ///
    /// /// Used first in the runtime that runs as long as the program.
    /// static REDLOCK: LazyLock<Redlock> = LazyLock::new(|| {
    ///     let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
    ///     Redlock::builder().nodes(nodes).connect_lazy().expect("the settings are valid")
    /// });
    /// ```
    pub fn connect_lazy(self) -> Result<Redlock, SettingsError> {
        check_runtime()?;
        Ok(self.validate()?.start(Arc::new(Machine), &Internet))
    }

    /// As [`connect`](Self::connect), with the caller's sources of time and randomness.
    #[cfg(test)]
    pub(crate) async fn connect_with(
        self,
        ambient: Arc<dyn Ambient>,
    ) -> Result<Redlock, SettingsError> {
        Ok(self.validate()?.connect_by(ambient, &Internet).await)
    }
}

impl Settings {
    /// Connects; see [`RedlockBuilder::connect`].
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    pub async fn connect(mut self) -> Redlock {
        // They may have been checked before a fork.
        self.process = std::process::id();
        self.connect_by(Arc::new(Machine), &Internet).await
    }

    /// With time, randomness and network of the caller's.
    pub(crate) async fn connect_by(
        self,
        ambient: Arc<dyn Ambient>,
        network: &(dyn Network + Sync),
    ) -> Redlock {
        let redlock = self.start(ambient, network);
        redlock.coordinator.nodes.observed().await;
        redlock
    }

    /// Starts connecting, in the background.
    fn start(self, ambient: Arc<dyn Ambient>, network: &dyn Network) -> Redlock {
        for list in self
            .quorum
            .lists()
            .filter(|list| list.nodes().len().is_multiple_of(2))
        {
            tracing::warn!(
                nodes = list.nodes().len(),
                survives = list.spare(),
                "an even number of nodes survives no more failures than one node less"
            );
        }
        if self.has_quoted_prefix() {
            tracing::warn!(
                key_prefix = self.key_prefix(),
                "key_prefix has quotes around it, which are a part of each lock's name: a client without them shares no lock with this one"
            );
        }
        Redlock {
            coordinator: Coordinator::start(self, ambient, network),
        }
    }
}
