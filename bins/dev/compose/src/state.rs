//! State that persists across starts: passwords, tokens and bootstrap progress. It is stored in a volume that only
//! one-shot services mount.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use bloodraven_lab::Credentials;
use serde::{Deserialize, Serialize};

const FILE: &str = "state.json";

/// The persistent state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct State {
    /// Accounts of the servers.
    pub(crate) credentials: Credentials,
    /// The API server's tokens, by identity.
    pub(crate) tokens: BTreeMap<String, String>,
    /// The group's bootstrap progress.
    pub(crate) progress: Progress,
}

/// The bootstrap stage of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// No step is known to have completed.
    New,
    /// The servers have accounts and replicate from the first site.
    Prepared,
    /// The first site was made writable. From then on, only Bloodraven makes servers writable.
    Opened,
}

impl State {
    /// Reads the state, or creates a new one if there is none.
    pub(crate) fn open(dir: &Path) -> anyhow::Result<Self> {
        if path(dir).exists() {
            return Self::read(dir);
        }
        Ok(Self {
            credentials: Credentials::random()?,
            tokens: BTreeMap::new(),
            progress: Progress::New,
        })
    }

    /// Reads the state from `dir`.
    pub(crate) fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = path(dir);
        let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        serde_json::from_str(&text).with_context(|| format!("{} is corrupt", path.display()))
    }

    /// Writes the state atomically.
    pub(crate) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let path = path(dir);
        let text = serde_json::to_vec_pretty(self).context("writing the state")?;
        bloodraven_lab::write_private(&path, &text)?;
        Ok(())
    }
}

fn path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}
