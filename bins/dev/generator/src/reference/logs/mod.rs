//! The tables of log lines. Their levels and fields come from the sources, and their meanings from this directory.

mod archiver;
mod emergency;
mod planned;
mod sidecar;

use std::path::Path;

/// One table. Every line that it selects needs a meaning. Meanings of lines that no code logs are omitted.
pub(super) struct Section {
    pub(super) title: &'static str,
    /// It selects the lines that contain this text.
    marker: Option<&'static str>,
    /// It also selects the lines of these files and directories.
    paths: &'static [&'static str],
    meanings: &'static [(&'static str, &'static str)],
}

pub(super) const SECTIONS: [Section; 4] = [
    Section {
        title: "Log lines",
        marker: Some("planned failover"),
        paths: &[],
        meanings: planned::MEANINGS,
    },
    Section {
        title: "Log lines of an emergency",
        marker: Some("emergency failover:"),
        paths: &[
            "libs/control/controllers/src/common/applier_locks.rs",
            "libs/control/controllers/src/common/lease.rs",
            "libs/control/controllers/src/common/partial_transaction.rs",
            "libs/control/controllers/src/lag_watcher/drain_relay.rs",
            "libs/control/controllers/src/promoter/promote_candidate.rs",
            "libs/control/controllers/src/topology_manager/commands/end_lease",
            "libs/control/controllers/src/topology_manager/observe/failover_slots.rs",
            "libs/control/controllers/src/topology_manager/observe/loss_detector.rs",
        ],
        meanings: emergency::MEANINGS,
    },
    Section {
        title: "Log lines of the sidecar",
        marker: None,
        paths: &[
            "bins/sidecar",
            "libs/control/controllers/src/sidecar",
            "libs/adapters/mysql/src/local.rs",
        ],
        meanings: sidecar::MEANINGS,
    },
    Section {
        title: "Log lines of the archiver",
        marker: None,
        paths: &["bins/backup"],
        meanings: archiver::MEANINGS,
    },
];

impl Section {
    /// A line that has a meaning belongs to that meaning's table, wherever its code is.
    pub(super) fn selects(&self, file: &Path, message: &str) -> bool {
        if SECTIONS.iter().any(|section| section.meaning(message).is_some()) {
            return self.meaning(message).is_some();
        }
        self.marker.is_some_and(|marker| message.contains(marker))
            || self.paths.iter().any(|path| file.starts_with(path))
    }

    pub(super) fn meaning(&self, message: &str) -> Option<&'static str> {
        let entry = self.meanings.iter().find(|(known, _)| *known == message);
        entry.map(|(_, meaning)| *meaning)
    }
}
