//! The state that all tabs share.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bloodraven_types::GroupKey;

use super::related::Related;
use crate::cluster::api::ApiServer;
use crate::cluster::feed::Groups;

pub(super) struct Console {
    pub(super) server: ApiServer,
    /// The groups that are followed, as text.
    pub(super) scope: String,
    pub(super) is_read_only: bool,
    pub(super) related: Related,
    groups: Mutex<Groups>,
    dry_runs: Mutex<BTreeSet<GroupKey>>,
}

impl Console {
    pub(super) fn new(server: ApiServer, scope: String, is_read_only: bool) -> Self {
        Self {
            server,
            scope,
            is_read_only,
            related: Related::default(),
            groups: Mutex::default(),
            dry_runs: Mutex::default(),
        }
    }

    pub(super) fn groups(&self) -> MutexGuard<'_, Groups> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The groups with a dry run in progress. A second request would replace the annotation of the first.
    pub(super) fn dry_runs(&self) -> MutexGuard<'_, BTreeSet<GroupKey>> {
        self.dry_runs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
