//! The log lines of the archiver and its Jobs.

pub(super) const MEANINGS: &[(&str, &str)] = &[
    (
        "archiving the binary log",
        "The archiver streams from `site`, and continues after the journal entry `entry`.",
    ),
    (
        "cannot archive the binary log",
        "The restorable window stops growing until an attempt succeeds.",
    ),
    (
        "skipping an unusable binary log",
        "The archive gets a gap. Later points are restorable only from a later base backup.",
    ),
    (
        "began a section of the archive",
        "The history continues after a failover, a restore or a gap; see `cause`.",
    ),
    (
        "cannot report the restorable window",
        "`status.backup` is outdated. Archiving continues.",
    ),
    (
        "cannot start the requested operations",
        "The request stays pending, and is tried again.",
    ),
    (
        "the API server does not store the operation; apply this release's CustomResourceDefinition",
        "The installed definition lacks a field of the request.",
    ),
    (
        "began an operation",
        "A backup, a verification or a restore has started.",
    ),
    (
        "began a step",
        "The operation has reached `step`, which the status shows too.",
    ),
    (
        "waiting for the bucket",
        "A request is repeated for up to three minutes.",
    ),
    ("the operation has a warning", "The operation continues."),
    (
        "the attempt has ended without a result; another follows if the operation is still running",
        "Its Job or process was lost.",
    ),
    ("the operation has succeeded", "`detail` is its result."),
    ("the operation has failed", "`error` has the cause."),
];
