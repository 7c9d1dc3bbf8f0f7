//! The log lines of the sidecar.

pub(super) const MEANINGS: &[(&str, &str)] = &[
    (
        "fencing the local server",
        "The sidecar sets `super_read_only=ON`. `cause` says why, such as a write lease that it could not renew.",
    ),
    (
        "could not fence the server yet",
        "The statement failed or timed out. The fence continues.",
    ),
    (
        "fence not confirmed yet; killing application sessions",
        "The statement still waits, so the sidecar disconnects the applications with `offline_mode`.",
    ),
    (
        "fence not confirmed in time; killing mysqld",
        "The last resort, before another site can be promoted.",
    ),
    (
        "mysqld could not be killed",
        "The last resort has failed. The sidecar must share mysqld's process namespace and user ID.",
    ),
    (
        "fence confirmed: the server reports read_only=ON and super_read_only=ON, or has exited",
        "The server accepts no more writes.",
    ),
    (
        "could not ask the guard to fence the server too",
        "The sidecar's own fence continues.",
    ),
    (
        "could not block application connections",
        "Setting `offline_mode=ON` failed during a fence.",
    ),
    (
        "could not unblock application connections",
        "The server stays in `offline_mode` for now.",
    ),
    (
        "could not kill application sessions",
        "Sessions may still block the fence.",
    ),
    (
        "could not record that application connections are blocked",
        "`sidecar.state-dir` is not writable, so a restarted sidecar may leave `offline_mode` on.",
    ),
    (
        "could not record that application connections are unblocked",
        "`sidecar.state-dir` is not writable.",
    ),
    (
        "released commits without semi-sync acknowledgement because they blocked the fence; their clients were already disconnected",
        "No client was told that these commits succeeded. They may become errant transactions.",
    ),
    (
        "restoring the semi-sync settings, which were changed on the server; to commit without acknowledgements, waive the floor of spec.semiSync",
        "Someone has set an `rpl_semi_sync_source_*` variable on the primary.",
    ),
    (
        "cannot restore the semi-sync settings",
        "The sidecar tries again at its next probe. Until then, commits may not wait for acknowledgements.",
    ),
    (
        "the guard inside mysqld fenced the server: no sidecar held the guard's lock, and the last lease deadline it received had passed",
        "The sidecar was down or disconnected for longer than the write lease.",
    ),
    (
        "the guard inside mysqld is outdated: it cannot receive the lease deadline and fences the server as soon as this sidecar exits; install this release's guard.sql",
        "Run `kubectl bloodraven prepare`, or with the chart, a rollout.",
    ),
    (
        "the wall clock stepped back; restarting the server's event scheduler",
        "The guard's event is scheduled by the wall clock, and would otherwise run late.",
    ),
    (
        "the write lease has an older epoch than this sidecar has seen: the API server was restored from a backup taken before the last failover",
        "The lease may name a former primary. Check which site has the latest transactions.",
    ),
    (
        "cannot read the write lease",
        "The API server does not respond, or refuses the sidecar's ServiceAccount.",
    ),
    (
        "requested a larger volume",
        "The volume is filling up, or another site's has grown.",
    ),
    (
        "cannot grow the volume",
        "The claim's StorageClass may not allow expansion, or a quota is exhausted. The sidecar keeps trying.",
    ),
    (
        "cannot renew the write lease",
        "The primary is fenced when the lease expires, unless its peers extend it with promises.",
    ),
    (
        "cannot get a promise from site",
        "The message ends with the name of a peer whose sidecar did not help to extend the write lease.",
    ),
    (
        "cannot persist promises",
        "`sidecar.state-dir` is not writable, so the sidecar refuses its peers' requests.",
    ),
    (
        "the site cannot be promoted",
        "The sidecar could not write the lease or its state directory in a trial.",
    ),
    (
        "cannot read the group's spec; using the last one read",
        "The API server does not respond, or the group or the site is missing.",
    ),
    ("cannot probe the local server", "mysqld is down, or does not respond."),
    (
        "MySQL rejects the sidecar's login",
        "Check the account and its password. The guard fences a primary whose sidecar cannot log in.",
    ),
    ("MySQL accepts the sidecar's login again", "The account works again."),
    (
        "the server is about to be stopped",
        "The `preStop` hook has begun. A primary is moved first.",
    ),
    (
        "the primary was not moved before the shutdown",
        "The hook's time is up, so the shutdown may cause an emergency failover.",
    ),
    (
        "could not fence the server before its shutdown",
        "The shutdown may confirm commits that no replica has acknowledged.",
    ),
    (
        "the primary was shut down without a fence",
        "The hook was bypassed under `SemiSync`. A failover waits until a replica has the server's last transaction.",
    ),
    (
        "killing mysqld before its shutdown confirms commits that no replica has acknowledged",
        "No failover is known to wait for this server, so a confirmed commit could be lost.",
    ),
    (
        "cannot find the server's last transaction, so a failover waits for this server",
        "The binary log is unreadable. Start the server again, or run `kubectl bloodraven choose`.",
    ),
    (
        "cannot record the server's shutdown in sidecar.state-dir",
        "The report of the shutdown is lost if the sidecar restarts.",
    ),
    (
        "exiting although a failover may still wait for the server's last transaction",
        "The sidecar has delayed its exit for as long as it may.",
    ),
    (
        "cannot check the server's encryption key",
        "The data directory or the Secret is unreadable, so `status.encryption` may be outdated.",
    ),
    (
        "saved unacknowledged transactions",
        "`detail` has the GTID set of a former primary's tail, and the file.",
    ),
    (
        "rewinding the server",
        "The saved tail is cut from the binary log before mysqld starts.",
    ),
    (
        "the server starts without a rewind",
        "`detail` says why the binary log is left unchanged.",
    ),
    (
        "the tail is not saved, so the site is not recloned automatically",
        "The site may have the only copy of its errant transactions. Inspect them with `kubectl bloodraven errant`.",
    ),
    (
        "cannot answer rewind.sh in the directory of sidecar.pid-file",
        "The directory is not writable, so the server starts without a rewind.",
    ),
    ("purged binary logs", "No site and no archiver needed them."),
    (
        "purged binary logs that were still needed, because the volume is nearly full",
        "`detail` names what needed them. A site then needs a reclone, and the archive has a gap.",
    ),
    (
        "killed sessions that prevented the purge of binary logs from a nearly full volume",
        "`detail` has their kind and their IDs.",
    ),
    (
        "stopping the receiver, because relay logs have nearly filled the volume",
        "The applier is stopped or behind. The receiver resumes when there is room.",
    ),
    (
        "binary logs may fill the volume",
        "`detail` says what keeps them from being purged.",
    ),
    (
        "cannot store spec.binaryLogs.autoPurge in sidecar.state-dir",
        "A sidecar that restarts while the API server is down will not know the setting.",
    ),
];
