//! What has to be the same at each start: passwords, tokens, and how far the group is. It lies in a volume that only one-shot services see.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use bloodraven_lab::Credentials;
use serde::{Deserialize, Serialize};

/// The file.
const FILE: &str = "state.json";

/// All that is remembered.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct State {
    /// Accounts of the servers.
    pub(crate) credentials: Credentials,
    /// The API server's tokens, by identity.
    pub(crate) tokens: BTreeMap<String, String>,
    /// How far the group is.
    pub(crate) progress: Progress,
}

/// How far the group is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// Nothing is known to be done.
    New,
    /// The servers have accounts, and follow the first one.
    Prepared,
    /// The first one was opened for writes. From then on Bloodraven alone opens servers.
    Opened,
}

impl State {
    /// Reads it, or makes a new one where there is none.
    pub(crate) fn open(folder: &Path) -> anyhow::Result<Self> {
        if path(folder).exists() {
            return Self::read(folder);
        }
        Ok(Self {
            credentials: Credentials::random()?,
            tokens: BTreeMap::new(),
            progress: Progress::New,
        })
    }

    /// Reads it.
    pub(crate) fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = path(folder);
        let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        serde_json::from_str(&text).with_context(|| format!("{} is damaged", path.display()))
    }

    /// Writes it, whole or not at all.
    pub(crate) fn write(&self, folder: &Path) -> anyhow::Result<()> {
        let path = path(folder);
        let text = serde_json::to_vec_pretty(self).context("writing the state")?;
        bloodraven_lab::write_private(&path, &text)?;
        Ok(())
    }
}

fn path(folder: &Path) -> PathBuf {
    folder.join(FILE)
}
