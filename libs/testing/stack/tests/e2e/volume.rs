//! A small file system, for tests that fill a disk.

use std::path::PathBuf;
use std::process::Command;

use bloodraven_stack::Stack;

use crate::fleet::fixture::{TestResult, mysqld};

/// Unmounted when it is dropped.
pub(crate) struct Volume(tempfile::TempDir);

impl Volume {
    /// Reports a skipped test and returns `None` without the privilege to mount.
    pub(crate) fn mount(mebibytes: u64) -> TestResult<Option<Self>> {
        let directory = tempfile::tempdir()?;
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m,mode=777"), "none"])
            .arg(directory.path())
            .output()?;
        if !mounted.status.success() {
            println!("skipped: mounting a small file system needs root");
            return Ok(None);
        }
        Ok(Some(Self(directory)))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Moves a site's data directory to this volume.
    pub(crate) async fn take_data_of(&self, stack: &Stack, site: &str) -> TestResult {
        let (data, moved) = (&stack.lab().site(site)?.data_dir, self.path(site));
        stack.lab().stop(&mysqld(site)).await?;
        assert!(Command::new("mv").args([data, &moved]).status()?.success());
        std::os::unix::fs::symlink(moved, data)?;
        stack.lab().start(&mysqld(site)).await?;
        Ok(())
    }

    pub(crate) fn free_mebibytes(&self) -> TestResult<u64> {
        let volume = nix::sys::statvfs::statvfs(self.0.path())?;
        Ok((volume.blocks_available() * volume.fragment_size()) >> 20)
    }

    /// Resizes the file system, so that this much space is free.
    pub(crate) fn leave_free(&self, mebibytes: u64) -> TestResult {
        let volume = nix::sys::statvfs::statvfs(self.0.path())?;
        self.resize((volume.blocks() - volume.blocks_available()) * volume.fragment_size() + (mebibytes << 20))
    }

    pub(crate) fn resize(&self, size: u64) -> TestResult {
        let resized = Command::new("mount")
            .args(["-o", &format!("remount,size={size}")])
            .arg(self.0.path())
            .output()?;
        assert!(resized.status.success(), "{resized:?}");
        Ok(())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(self.0.path()).status());
    }
}
