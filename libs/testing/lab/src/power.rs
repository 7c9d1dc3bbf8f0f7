//! Power losses. Killing a server loses nothing that it has written, because the kernel still has it. Here each server has an
//! ext4 file system on a loop device, which is shut down without writing its cache or its journal.

use std::path::Path;
use std::process::Command;

use crate::error::LabError;
use crate::files;
use crate::install::run;
use crate::state::MysqlNode;

/// The name of the directory at which a server's file system is mounted.
pub(crate) const MOUNT_POINT: &str = "volume";
/// The image is sparse.
const IMAGE_SIZE: &str = "2G";
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. An ioctl needs `unsafe` in Rust.
const SHUT_DOWN: &str =
    "import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";

impl MysqlNode {
    /// The file system that has the data directory, if the lab has [`crate::LabOptions::power_losses`].
    #[must_use]
    pub fn volume(&self) -> Option<&Path> {
        self.data_dir.parent().filter(|parent| parent.ends_with(MOUNT_POINT))
    }
}

/// Creates and mounts the server's file system, if it has one.
pub(crate) fn create_volume(node: &MysqlNode) -> Result<(), LabError> {
    let Some(volume) = node.volume() else { return Ok(()) };
    files::create_dir(volume)?;
    let image = volume.with_extension("img");
    run(
        "mkfs.ext4",
        Command::new("mkfs.ext4").arg("-q").arg(image).arg(IMAGE_SIZE),
    )?;
    mount(volume)
}

/// Shuts the file system down without writing anything, and mounts it again.
pub(crate) fn discard_unsynced(volume: &Path) -> Result<(), LabError> {
    run("python3", Command::new("python3").args(["-c", SHUT_DOWN]).arg(volume))?;
    run("umount", Command::new("umount").arg(volume))?;
    mount(volume)
}

/// Makes the files that the lab has written durable, as mysqld does when it initializes a data directory.
pub(crate) fn sync_volume(node: &MysqlNode) -> Result<(), LabError> {
    if let Some(volume) = node.volume() {
        run("sync", Command::new("sync").arg("--file-system").arg(volume))?;
    }
    Ok(())
}

/// Unmounts the server's file system. A lab that failed to start may not have mounted it.
pub(crate) fn detach_volume(node: &MysqlNode) {
    if let Some(volume) = node.volume() {
        drop(Command::new("umount").arg("--lazy").arg(volume).output());
    }
}

fn mount(volume: &Path) -> Result<(), LabError> {
    let mut mount = Command::new("mount");
    run(
        "mount",
        mount.args(["-o", "loop"]).arg(volume.with_extension("img")).arg(volume),
    )?;
    Ok(())
}
