//! The names of the planted bugs, which show that `redlock chaos`, the simulation and the Shuttle
//! tests can find real bugs. The bugs are in `tests/planted.patch`, which `scripts/planted.sh`
//! applies to a copy of the sources. Two of them are settings of simulated clients instead.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A failed attempt does not roll back its keys.
    NoRollback,
    /// A failed attempt rolls back its keys only on the nodes that replied with a grant.
    PartialRollback,
    /// A renewal counts even though its reply arrived after the deadline.
    Revival,
    /// An extension counts even though its reply arrived after the deadline.
    LateExtension,
    /// Renewals are batched by the claim (kind of lock) that a lease began with, instead of its
    /// current claim. A writer that was downgraded to a reader is then batched with exclusive
    /// leases, and turns them into readers.
    StaleClaim,
    /// A renewal recreates the key on a node where it no longer exists.
    RevivedKey,
    /// An extension of a token lock restores its key although no quorum has confirmed it.
    RestoreWithoutQuorum,
    /// A lease's validity starts when the reply arrives, instead of before the request is sent.
    SentAtLate,
    /// All attempts of a client use the same token.
    ReusedToken,
    /// A release deletes the key without checking its owner.
    PlainDel,
    /// A deadline does not allow for clock drift.
    NoDrift,
    /// A node counts as having raised its score (highest stored fencing token) to the new token,
    /// even though the score already equaled that token.
    EqualRaise,
    /// A node that granted the lock counts as having raised its score (highest stored fencing
    /// token) to the new token, even though the score was already above that token.
    StaleCounted,
    /// A node that may have lost its locks votes without a quarantine.
    NoQuarantine,
    /// A grant counts although the node has lost its record since the last observation.
    RecordNotChecked,
    /// A server that no client has observed is assumed to be intact for its whole uptime. This bug
    /// includes `StrangerBelieved`, because the check for a replaced server would otherwise hide
    /// it.
    UptimeBelieved,
    /// The `max_ttl` values of other clients are read from a node only once.
    MaxTtlReadOnce,
    /// A restarted server is assumed to have kept all its locks if it loads the node record of its
    /// previous process.
    RestartBelieved,
    /// A server whose replication id has changed is assumed to be intact. Like `UptimeBelieved`,
    /// this bug includes `StrangerBelieved`.
    ReplicationIdBelieved,
    /// A node whose clock has jumped ahead votes without a delay.
    NoClockGuard,
    /// A different server at a node's address is treated as the server that was there before.
    StrangerBelieved,
    /// An observation whose reply arrives late replaces a newer observation of the same node. In
    /// addition, a vote counts even if it does not come from the observed server process.
    LateObservation,
    /// The result of a load-balancer probe is reused for every address of the server.
    ProbeOfAnyAddress,
    /// During a membership change, a quorum of the current voter set is enough.
    OneListAtATime,
    /// Clients that use only the next voter set get votes before the change is done.
    NewListVotesAtOnce,
    /// After a membership change is closed, it still contains the placeholder for a dead node. Any
    /// new node id then matches that placeholder.
    DeadNodeMatchesAll,
    /// A node refuses a new voter set as long as its record contains a larger set that includes the
    /// new one. It does so even if it has already voted for clients of the smaller set.
    LongerListRemembered,
    /// A node that has lost its data prefers the voter set of the first client to reconnect,
    /// instead of the voter set that has been in use for longer.
    LaterListWins,
    /// The next waiter in a process is not woken when the head of the queue is dropped.
    LostWakeUp,
    /// If the head (first local waiter) is dropped during its attempt, the notification that the
    /// lock is free is lost. It should be passed to the next waiter.
    LostNotification,
    /// Queue entries of dead clients are kept while the lock is held, so a waiter behind many such
    /// entries sleeps for minutes.
    DeadEntriesCount,
    /// A try gives up without asking the queue node if the lock is marked as wanted, so clients
    /// that were refused once stay refused.
    MarkRefusesTry,
    /// Only one try of a client at a time uses what the dealer has dealt, so simultaneous tries for
    /// permits or read locks delay each other.
    DealtOneAtATime,
    /// A client that is first on its queue node keeps handing the lock over to its own waiters,
    /// although other clients may wait on another node.
    EndlessTurn,
}

#[cfg(all(redlock_planted, not(debug_assertions)))]
compile_error!("planted faults are for tests, and never part of a release build");

/// Whether the environment variable `PLANTED_FAULT` names `fault`, such as `no-rollback`.
#[cfg(all(redlock_planted, not(test)))]
pub(crate) fn is(fault: Fault) -> bool {
    static PLANTED: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
        std::env::var("PLANTED_FAULT")
            .unwrap_or_default()
            .replace('-', "")
    });
    !PLANTED.is_empty() && format!("{fault:?}").to_lowercase() == *PLANTED
}

#[cfg(test)]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Fault>> = const { std::cell::Cell::new(None) };
}

/// Whether `fault` is planted in the test that runs on this thread.
#[cfg(test)]
pub(crate) fn is(fault: Fault) -> bool {
    PLANTED.get() == Some(fault)
}

/// Plants `fault` in the test that runs on this thread. `None` removes the planted fault.
#[cfg(test)]
pub(crate) fn plant(fault: Option<Fault>) {
    PLANTED.set(fault);
}

#[cfg(test)]
impl Fault {
    pub(crate) const ALL: [Self; 34] = [
        Self::ReusedToken,
        Self::PlainDel,
        Self::NoDrift,
        Self::SentAtLate,
        Self::EqualRaise,
        Self::StaleCounted,
        Self::NoRollback,
        Self::PartialRollback,
        Self::Revival,
        Self::LateExtension,
        Self::StaleClaim,
        Self::RevivedKey,
        Self::RestoreWithoutQuorum,
        Self::NoQuarantine,
        Self::RecordNotChecked,
        Self::UptimeBelieved,
        Self::MaxTtlReadOnce,
        Self::RestartBelieved,
        Self::ReplicationIdBelieved,
        Self::StrangerBelieved,
        Self::NoClockGuard,
        Self::LateObservation,
        Self::ProbeOfAnyAddress,
        Self::OneListAtATime,
        Self::NewListVotesAtOnce,
        Self::DeadNodeMatchesAll,
        Self::LongerListRemembered,
        Self::LaterListWins,
        Self::LostWakeUp,
        Self::LostNotification,
        Self::DeadEntriesCount,
        Self::MarkRefusesTry,
        Self::DealtOneAtATime,
        Self::EndlessTurn,
    ];
}
