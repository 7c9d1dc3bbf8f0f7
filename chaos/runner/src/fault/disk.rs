//! Disk faults: a full disk and a slow disk.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use nix::errno::Errno;
use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;

use super::injectable::InjectableFault;
use crate::environment::{DATA_DIR, OWN_SITE, Pods, Project, checked_output};
use crate::scenario::object::{IoAction, IoChaos, IoMethod};

/// The minimum space that a file occupies.
const BLOCK_BYTES: i64 = 4096;
/// The free space tolerated on a full disk while the server keeps writing.
const MAX_FREE_BYTES: u64 = 1 << 20;
/// How long writes proceed between two freezes.
const THAW_DURATION: Duration = Duration::from_millis(10);
/// The timeout for the probe to observe a delayed write.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn prepare(project: &Project, pods: &Pods, chaos: &IoChaos) -> anyhow::Result<Box<dyn InjectableFault>> {
    let pods = pods.select(&chaos.selector, chaos.mode)?;
    if chaos.volume_path != Path::new(DATA_DIR) || pods.iter().any(|pod| pod.network != OWN_SITE) {
        bail!("only {DATA_DIR} of {OWN_SITE} is on a dedicated disk");
    }
    let dir = project.hardware()?.disk().to_path_buf();
    match (chaos.action, chaos.errno, chaos.delay, &chaos.methods[..]) {
        (IoAction::Fault, Some(errno), None, [IoMethod::Write]) if errno == Errno::ENOSPC as i32 => {
            Ok(Box::new(FullDisk {
                file: dir.join("chaos-full"),
            }))
        }
        (IoAction::Latency, None, Some(delay), [IoMethod::Write, IoMethod::Fsync]) => Ok(Box::new(SlowDisk {
            dir,
            delay: delay.get(),
            ended: Arc::default(),
            stops: None,
        })),
        _ => bail!(
            "only a fault with errno {} for [write] and a latency with a delay for [write, fsync] are supported",
            Errno::ENOSPC as i32
        ),
    }
}

/// A file that fills the remaining space.
struct FullDisk {
    file: PathBuf,
}

impl InjectableFault for FullDisk {
    fn inject(&mut self) -> anyhow::Result<()> {
        let file = File::create(&self.file).with_context(|| format!("creating {}", self.file.display()))?;
        let (mut begin, mut step) = (0, i64::try_from(free_bytes(&self.file)?)?);
        while step >= BLOCK_BYTES {
            match posix_fallocate(&file, begin, step) {
                Ok(()) => begin += step,
                Err(Errno::ENOSPC) => step /= 2,
                Err(error) => return Err(error).context("filling the disk"),
            }
        }
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        let free = free_bytes(&self.file)?;
        if free > MAX_FREE_BYTES {
            bail!("{free} bytes are free");
        }
        Ok(())
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        match fs::remove_file(&self.file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("removing {}", self.file.display()))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn free_bytes(path: &Path) -> anyhow::Result<u64> {
    let disk = statvfs(path).with_context(|| format!("reading the free space of {}", path.display()))?;
    Ok(disk.blocks_available() * disk.fragment_size())
}

/// A slow disk, simulated by repeatedly freezing the file system for the length of the delay.
struct SlowDisk {
    dir: PathBuf,
    delay: Duration,
    ended: Arc<AtomicBool>,
    stops: Option<JoinHandle<anyhow::Result<()>>>,
}

impl InjectableFault for SlowDisk {
    fn inject(&mut self) -> anyhow::Result<()> {
        let (dir, delay, ended) = (self.dir.clone(), self.delay, Arc::clone(&self.ended));
        self.stops = Some(std::thread::spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                freeze("--freeze", &dir)?;
                std::thread::sleep(delay);
                freeze("--unfreeze", &dir)?;
                std::thread::sleep(THAW_DURATION);
            }
            Ok(())
        }));
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        let path = self.dir.join("chaos-slow");
        let mut longest = Duration::ZERO;
        // Several consecutive writes may all fall before the first freeze, or between two freezes.
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        while longest < self.delay / 2 && Instant::now() < deadline {
            let began = Instant::now();
            let written = File::create(&path).and_then(|mut file| {
                file.write_all(b"x")?;
                file.sync_all()
            });
            written.with_context(|| format!("writing {}", path.display()))?;
            longest = longest.max(began.elapsed());
        }
        fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
        if longest < self.delay / 2 {
            bail!("the slowest write took {longest:?}, expected {:?}", self.delay);
        }
        Ok(())
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        self.ended.store(true, Ordering::Relaxed);
        let Some(stops) = self.stops.take() else { return Ok(()) };
        let ended = stops
            .join()
            .map_err(|_| anyhow!("the thread that stops writes panicked"))
            .flatten();
        if ended.is_err() {
            // The thread may have exited while the file system was frozen.
            let _ = freeze("--unfreeze", &self.dir);
        }
        ended
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // A frozen disk would prevent Docker from stopping the server. An error here surfaces at that point.
        let _ = self.remove();
    }
}

fn freeze(how: &str, dir: &Path) -> anyhow::Result<()> {
    let output = Command::new("fsfreeze").arg(how).arg(dir).output();
    let output = output.context("running fsfreeze (Debian: util-linux)")?;
    checked_output("fsfreeze", output).map(drop)
}
