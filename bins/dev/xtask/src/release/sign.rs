//! Signs files and registry artifacts with cosign 3.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

/// Signs with a private key or, without one, with the identity of the user or workflow (keyless signing).
#[derive(Clone, Copy, Debug)]
pub(super) struct Signer<'a> {
    key: Option<&'a Path>,
}

impl<'a> Signer<'a> {
    pub(super) const fn new(key: Option<&'a Path>) -> Self {
        Self { key }
    }

    /// Writes the file's signature to [`bundle_path`].
    pub(super) fn sign_file(self, file: &Path) -> anyhow::Result<()> {
        let bundle = bundle_path(file);
        run_cosign(self.command("sign-blob").arg("--bundle").arg(&bundle).arg(file))?;
        println!("{}", bundle.display());
        Ok(())
    }

    /// Signs a pushed artifact, including each image of a multi-architecture index. It takes a digest because a tag
    /// could move between the push and the signature.
    pub(super) fn sign_pushed(self, repository: &str, digest: &str) -> anyhow::Result<()> {
        let reference = format!("{repository}@{digest}");
        run_cosign(self.command("sign").args(["--recursive", &reference]))?;
        println!("signed {reference}");
        Ok(())
    }

    fn command(self, subcommand: &str) -> Command {
        let mut cosign = Command::new("cosign");
        cosign.args([subcommand, "--yes"]);
        if let Some(key) = self.key {
            // Keep rehearsals and private builds out of the public transparency log, whose entries are permanent.
            cosign.args(["--use-signing-config=false", "--tlog-upload=false"]);
            cosign.arg("--key").arg(key);
        }
        cosign
    }
}

/// The path of a file's signature.
pub(super) fn bundle_path(file: &Path) -> PathBuf {
    file.with_added_extension("sigstore.json")
}

/// Runs cosign on this terminal, where it may ask for the key's password or for a login.
fn run_cosign(cosign: &mut Command) -> anyhow::Result<()> {
    let status = cosign
        .status()
        .context("starting cosign; install version 3 (https://docs.sigstore.dev/cosign/system_config/installation)")?;
    ensure!(status.success(), "cosign failed with {status}");
    Ok(())
}
