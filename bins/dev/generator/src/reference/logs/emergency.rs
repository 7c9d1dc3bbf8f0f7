//! The log lines of emergency failovers.

pub(super) const MEANINGS: &[(&str, &str)] = &[
    (
        "ALERT: the primary is lost",
        "The topology manager asks for an emergency failover. `cause` and `detail` give the evidence.",
    ),
    (
        "ALERT: the primary's loss was reported, but the status writer has not recorded it yet",
        "No failover can start. Check that the status writer and NATS are running.",
    ),
    (
        "ALERT: no site is writable and none can be promoted automatically",
        "The group needs an administrator. Run `kubectl bloodraven explain`.",
    ),
    (
        "ALERT: no site responds",
        "All servers are down, or the topology manager cannot reach them.",
    ),
    (
        "ALERT: more than one site is writable",
        "A split brain. `sites` lists the writers.",
    ),
    (
        "ALERT: a site that is not a primary candidate is writable",
        "The topology manager fences it.",
    ),
    (
        "the primary is present",
        "The topology manager has found the primary, at its start or after a change.",
    ),
    (
        "the primary's state is not determined yet",
        "The probes prove neither that the primary works nor that it is lost.",
    ),
    (
        "the primary is unreachable from the topology manager but still alive",
        "No failover starts. `detail` has the evidence that the primary still runs.",
    ),
    (
        "state transition",
        "A site's state has changed. With `last_renewal`, the age of the write lease has replaced the first failed probes.",
    ),
    (
        "could not report the primary's state; retrying",
        "NATS did not accept the report of a lost or returned primary.",
    ),
    (
        "the emergency failover is queued behind those of other groups",
        "Many groups have lost their primaries, and `running` failovers are in progress.",
    ),
    (
        "the write lease is revoked",
        "`holder` can no longer renew the lease. The promotion waits for proof that it has stopped.",
    ),
    (
        "granted the write lease to the target",
        "`holder` is made writable next. Planned failovers log this too.",
    ),
    (
        "starting the applier to apply the relay log",
        "The site has received transactions that it has not applied. With `delays`, its `SOURCE_DELAY` is suspended.",
    ),
    (
        "fetching the lost primary's missing transactions from another site",
        "The target replicates from `from`, which has received more.",
    ),
    (
        "relay log not applied yet; retrying",
        "The target is not promoted until it has applied everything that it has received.",
    ),
    (
        "the replication applier waits for a lock",
        "A session on the site keeps its relay log from being applied.",
    ),
    (
        "a backup lock blocks the emergency failover",
        "`detail` describes the session that holds the lock.",
    ),
    (
        "the applier may be waiting on a partial transaction from a lost source; connecting to another server to discard it",
        "The source was lost while it sent a transaction. Otherwise `STOP REPLICA` would wait for the rest.",
    ),
    (
        "STOP REPLICA may block for up to a minute: the applier is waiting for the rest of a transaction, and killing it requires SYSTEM_USER",
        "The failover is delayed. `kubectl bloodraven prepare` grants the missing role.",
    ),
    (
        "emergency promotion not complete yet; retrying",
        "`detail` says what keeps the target from becoming writable.",
    ),
    (
        "emergency failover: status write ambiguous; settling",
        "The result of a status write is unknown. The failover pauses until it has established whether the write was applied.",
    ),
    (
        "cannot write the emergency failover record",
        "The API server rejects the status, or does not respond. The failover cannot advance without it.",
    ),
];
