//! Finds the process that made a local TCP connection.
//!
//! Concurrent lookups share one scan of `/proc`. With a scan each, slow lookups would make clients time out and reconnect,
//! and the additional scans would starve every server on the machine.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Mutex;

static LATEST_SCAN: Mutex<Option<Arc<Scan>>> = Mutex::const_new(None);

/// A connection that this process has accepted.
#[derive(Clone, Copy)]
pub(super) struct Connection {
    /// The caller's port and ours.
    ports: (u16, u16),
    accepted_at: Instant,
}

impl Connection {
    pub(super) fn accepted(from: SocketAddr, to: SocketAddr) -> Self {
        Self {
            ports: (from.port(), to.port()),
            accepted_at: Instant::now(),
        }
    }

    /// Whether the connection belongs to a process whose command line contains `caller`.
    pub(super) async fn is_from(self, caller: &str) -> bool {
        let (Some(scan), caller) = (self.scan().await, caller.to_owned()) else {
            return false;
        };
        let search = tokio::task::spawn_blocking(move || scan.is_owner(&caller, self.ports));
        search.await.unwrap_or(false)
    }

    /// Returns a scan that began after the connection was accepted. `None` if the runtime is shutting down.
    async fn scan(self) -> Option<Arc<Scan>> {
        let mut latest = LATEST_SCAN.lock().await;
        if latest.as_ref().is_none_or(|scan| scan.began <= self.accepted_at) {
            *latest = tokio::task::spawn_blocking(Scan::read).await.ok().map(Arc::new);
        }
        latest.clone()
    }
}

struct Scan {
    began: Instant,
    /// Each socket's inode, by its local and remote port.
    sockets: HashMap<(u16, u16), u64>,
    /// Each process's directory and command line.
    processes: Vec<(PathBuf, String)>,
}

impl Scan {
    fn read() -> Self {
        let began = Instant::now();
        let table = fs::read_to_string("/proc/net/tcp").unwrap_or_default();
        let processes = fs::read_dir("/proc")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|process| {
                let line = fs::read(process.path().join("cmdline")).ok()?;
                Some((process.path(), String::from_utf8_lossy(&line).into_owned()))
            });
        Self {
            began,
            sockets: table.lines().filter_map(parse_socket).collect(),
            processes: processes.collect(),
        }
    }

    fn is_owner(&self, caller: &str, ports: (u16, u16)) -> bool {
        let Some(inode) = self.sockets.get(&ports) else {
            return false;
        };
        let link = format!("socket:[{inode}]");
        self.processes
            .iter()
            .filter(|(_, line)| line.contains(caller))
            .flat_map(|(process, _)| fs::read_dir(process.join("fd")).into_iter().flatten().flatten())
            .any(|fd| fs::read_link(fd.path()).is_ok_and(|target| target.as_os_str() == link.as_str()))
    }
}

/// Parses a line of `/proc/net/tcp`. Most lines are sockets in `TIME_WAIT`, which have no owner.
fn parse_socket(line: &str) -> Option<((u16, u16), u64)> {
    const TIME_WAIT: &str = "06";
    let port = |address: &str| u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok();
    let mut fields = line.split_ascii_whitespace();
    let (local, remote) = (fields.nth(1)?, fields.next()?);
    if fields.next()? == TIME_WAIT {
        return None;
    }
    Some(((port(local)?, port(remote)?), fields.nth(5)?.parse().ok()?))
}
