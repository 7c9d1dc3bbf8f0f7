//! Port allocation. Each lab reserves a block below the kernel's ephemeral range, so that concurrent labs never collide
//! and a killed server's port is still free when it restarts.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::error::LabError;
use crate::files::{self, cache_dir};

/// The port range shared by all labs. Linux allocates ephemeral ports from 32768 upwards.
const PORT_RANGE: Range<u16> = 20_000..32_000;
/// The number of ports that one lab reserves.
const PORTS_PER_LAB: u16 = 50;

/// The ports of one lab while it is being planned.
pub(crate) struct PortPlan {
    next: u16,
    end: u16,
}

impl PortPlan {
    /// Reserves a block for the lab whose state is in `lab_dir`.
    pub(crate) fn reserve(lab_dir: &Path) -> Result<Self, LabError> {
        let folder = reservations();
        files::create_dir(&folder)?;
        let lock_path = folder.join("lock");
        let lock = fs::File::create(&lock_path).map_err(|source| LabError::io("create", &lock_path, source))?;
        lock.lock().map_err(|source| LabError::io("lock", &lock_path, source))?;
        for first in PORT_RANGE.step_by(usize::from(PORTS_PER_LAB)) {
            let file = folder.join(first.to_string());
            let holder = fs::read_to_string(&file).ok();
            if holder.is_some_and(|dir| Path::new(dir.trim()).is_dir()) {
                continue;
            }
            fs::write(&file, lab_dir.display().to_string()).map_err(|source| LabError::io("write", &file, source))?;
            return Ok(Self {
                next: first,
                end: first + PORTS_PER_LAB,
            });
        }
        Err(LabError::Option {
            option: "name",
            reason: "too many labs are up: no block of ports is left".to_owned(),
        })
    }

    /// Allocates the next port in the block that is free on `host`. `name` is used in the error.
    pub(crate) fn take(&mut self, name: &str, host: IpAddr) -> Result<u16, LabError> {
        let first = self.next;
        while self.next < self.end {
            let port = self.next;
            self.next += 1;
            if TcpListener::bind(SocketAddr::new(host, port)).is_ok() {
                return Ok(port);
            }
        }
        Err(LabError::NoFreePort {
            port: name.to_owned(),
            host,
            first,
            last: self.end,
        })
    }
}

/// Releases the block reserved by the lab in `lab_dir`.
pub(crate) fn release(lab_dir: &Path) {
    for entry in fs::read_dir(reservations()).into_iter().flatten().flatten() {
        let held = fs::read_to_string(entry.path()).unwrap_or_default();
        if Path::new(held.trim()) == lab_dir {
            // If removal fails, the next lab reclaims the stale reservation.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn reservations() -> PathBuf {
    cache_dir().join("ports")
}
