//! Resources that containers normally share but machines do not: a dedicated disk for the first site's data, and
//! separate wall clocks for that site's processes and the controllers.
//!
//! ```text
//! a file ─► ext4 ─► loop device ─► volume mysql-iad
//! libfaketime ─► a process; clocks/<service> holds the offset of its wall clock from the host's
//! ```

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_types::names::CONTROLLERS;
use serde_json::{Map, Value, json};

use super::pods::SITES;
use super::project::checked_output;

/// The only site with its own disk and clocks. A server with its own clock uses three times the CPU.
pub const OWN_SITE: &str = SITES[0];
/// Where the data is in the MySQL image.
pub const DATA_DIR: &str = "/var/lib/mysql";
/// Several times the size of the data. The file is sparse.
const DISK_SIZE: u64 = 4 << 30;
/// The prerequisites for creating the disk.
const PREREQUISITES: &str = "this needs root, losetup and mkfs.ext4 (Debian: mount, e2fsprogs)";
/// The paths of the library and the clock files inside a container.
const LIBRARY: &str = "/clock/libfaketime.so";
const CLOCKS: &str = "/clock/now";

/// A disk and clocks.
#[derive(Debug)]
pub struct Hardware {
    device: String,
    disk: PathBuf,
    image: PathBuf,
    clocks: PathBuf,
    library: PathBuf,
}

impl Hardware {
    /// Creates the disk and the clocks, with their files in `dir`.
    pub fn create(dir: &Path) -> anyhow::Result<Self> {
        let library = bloodraven_lab::faketime_library().context("wall clocks: cargo xtask lab install faketime")?;
        let clocks = dir.join("clocks");
        fs::create_dir(&clocks).with_context(|| format!("creating {}", clocks.display()))?;
        let image = dir.join("disk.img");
        let file = fs::File::create(&image).with_context(|| format!("creating {}", image.display()))?;
        file.set_len(DISK_SIZE).context("creating a disk")?;
        // Reserve no blocks for root, so that a full disk is full for every process.
        command("mkfs.ext4", &["-q", "-F", "-m", "0"], &image)?;
        // MySQL initializes only an empty data directory.
        command("debugfs", &["-w", "-R", "rmdir lost+found"], &image)?;
        let device = command("losetup", &["--find", "--show"], &image)?.trim().to_owned();
        // Docker unmounts a volume when its last container stops, leaving a directory on the host's disk. Faults use
        // this separate mount instead.
        let disk = dir.join("disk");
        fs::create_dir(&disk).with_context(|| format!("creating {}", disk.display()))?;
        command("mount", &[&device], &disk)?;
        Ok(Self {
            device,
            disk,
            image,
            clocks,
            library,
        })
    }

    /// Returns the Compose override that gives the containers the disk and the clocks.
    pub fn compose_file(&self) -> Value {
        let services: Map<String, Value> = services_with_clock()
            .map(|service| {
                // This replaces the variable of the Compose file.
                let others = if service.starts_with("mysql-") {
                    " /run/bloodraven/libbloodraven_shutdown.so"
                } else {
                    ""
                };
                let own = json!({
                    "environment": {
                        "LD_PRELOAD": format!("{LIBRARY}{others}"),
                        "FAKETIME_TIMESTAMP_FILE": format!("{CLOCKS}/{service}"),
                        // Read the clock file once a second. Reading it on every call would cost more than reading the
                        // clock.
                        "FAKETIME_CACHE_DURATION": "1",
                        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                        "DONT_FAKE_MONOTONIC": "1",
                    },
                    "volumes": [
                        format!("{}:{LIBRARY}:ro", self.library.display()),
                        format!("{}:{CLOCKS}:ro", self.clocks.display()),
                    ],
                });
                (service, own)
            })
            .collect();
        let data = json!({ "driver": "local", "driver_opts": { "type": "ext4", "device": self.device } });
        json!({ "services": services, "volumes": { format!("mysql-{OWN_SITE}"): data } })
    }

    /// Offsets a service's wall clock from the machine's by `ahead` seconds, which may be negative.
    pub fn set_clock(&self, service: &str, ahead: i64) -> anyhow::Result<()> {
        if !services_with_clock().any(|own| own == service) {
            bail!("{service} has no separate wall clock; only the services of {OWN_SITE} and the controllers do");
        }
        let (file, draft) = (self.clocks.join(service), self.clocks.join(format!(".{service}")));
        let written = fs::write(&draft, format!("{ahead:+}\n"))
            .and_then(|()| fs::set_permissions(&draft, fs::Permissions::from_mode(0o644)))
            // Replace the file atomically, because a process may be reading it.
            .and_then(|()| fs::rename(&draft, &file));
        written.with_context(|| format!("writing {}", file.display()))
    }

    /// Returns the disk's mount point, which is valid even while no container uses it.
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    /// Empties the disk. Removing a volume does not erase its device.
    pub fn erase_disk(&self) -> anyhow::Result<()> {
        let emptying = || format!("emptying {}", self.disk.display());
        for entry in fs::read_dir(&self.disk).with_context(emptying)? {
            let path = entry.with_context(emptying)?.path();
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.with_context(emptying)?;
        }
        Ok(())
    }

    /// Releases the disk, which must no longer be in use.
    pub fn remove(&self) -> anyhow::Result<()> {
        command("umount", &[], &self.disk)?;
        command("losetup", &["--detach"], Path::new(&self.device)).map(drop)?;
        fs::remove_file(&self.image).with_context(|| format!("removing {}", self.image.display()))
    }
}

fn services_with_clock() -> impl Iterator<Item = String> {
    let own = ["mysql", "sidecar"].map(|program| format!("{program}-{OWN_SITE}"));
    own.into_iter().chain(CONTROLLERS.map(str::to_owned))
}

fn command(program: &str, arguments: &[&str], path: &Path) -> anyhow::Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .arg(path)
        .output()
        .context(PREREQUISITES)?;
    checked_output(program, output).context(PREREQUISITES)
}
