//! What containers of one machine share and machines do not: a disk for the first site's data, and wall clocks for that site's programs and
//! the controllers.
//!
//! ```text
//! a file ─► ext4 ─► loop device ─► volume mysql-iad
//! libfaketime ─► a program; clocks/<service> says how far its wall clock is from the machine's
//! ```

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_types::names::CONTROLLERS;
use serde_json::{Map, Value, json};

use super::pods::SITES;
use super::project::checked;

/// The site that has them. The others do without: a server with a clock of its own takes three times the processor time.
pub const OWN_SITE: &str = SITES[0];
/// Where the data is in the MySQL image.
pub const DATA: &str = "/var/lib/mysql";
/// Holds the data several times over; the file takes only what is written.
const DISK_SIZE: u64 = 4 << 30;
/// What making the disk takes.
const NEEDS: &str = "this needs root, losetup and mkfs.ext4 (Debian: mount, e2fsprogs)";
/// Where a container finds the library and the clocks.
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
    /// Makes them, with their files in this folder.
    pub fn make(folder: &Path) -> anyhow::Result<Self> {
        let library = bloodraven_lab::faketime_library().context("wall clocks: cargo xtask lab install faketime")?;
        let clocks = folder.join("clocks");
        fs::create_dir(&clocks).with_context(|| format!("making {}", clocks.display()))?;
        let image = folder.join("disk.img");
        let file = fs::File::create(&image).with_context(|| format!("making {}", image.display()))?;
        file.set_len(DISK_SIZE).context("making a disk")?;
        // Root has no share of its own: a full disk is full for every program.
        command("mkfs.ext4", &["-q", "-F", "-m", "0"], &image)?;
        // MySQL makes its data in an empty folder only.
        command("debugfs", &["-w", "-R", "rmdir lost+found"], &image)?;
        let device = command("losetup", &["--find", "--show"], &image)?.trim().to_owned();
        // Docker unmounts a volume with its last container, and leaves a folder of the machine's own disk: faults go by this one.
        let disk = folder.join("disk");
        fs::create_dir(&disk).with_context(|| format!("making {}", disk.display()))?;
        command("mount", &[&device], &disk)?;
        Ok(Self {
            device,
            disk,
            image,
            clocks,
            library,
        })
    }

    /// What is said beside the compose file, so that the containers have them.
    pub fn compose_file(&self) -> Value {
        let services: Map<String, Value> = services_with_clock()
            .map(|service| {
                let own = json!({
                    "environment": {
                        "LD_PRELOAD": LIBRARY,
                        "FAKETIME_TIMESTAMP_FILE": format!("{CLOCKS}/{service}"),
                        // It is read once a second: every look at the file would cost more than the look at the clock.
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

    /// Sets the wall clock of a service this many seconds ahead of the machine's, or behind it.
    pub fn set_clock(&self, service: &str, ahead: i64) -> anyhow::Result<()> {
        if !services_with_clock().any(|own| own == service) {
            bail!("{service} has no wall clock of its own; those of {OWN_SITE} and the controllers have");
        }
        let (file, draft) = (self.clocks.join(service), self.clocks.join(format!(".{service}")));
        let written = fs::write(&draft, format!("{ahead:+}\n"))
            .and_then(|()| fs::set_permissions(&draft, fs::Permissions::from_mode(0o644)))
            // At once: a program may be reading it.
            .and_then(|()| fs::rename(&draft, &file));
        written.with_context(|| format!("writing {}", file.display()))
    }

    /// The disk, also while no container uses it.
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    /// Empties the disk: a volume that is removed leaves what is on its device.
    pub fn empty(&self) -> anyhow::Result<()> {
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

    /// Gives the disk back. Nothing may use it any more.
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
        .context(NEEDS)?;
    checked(program, output).context(NEEDS)
}
