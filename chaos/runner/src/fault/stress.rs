//! CPU stress. No container has reserved CPU, so a busy loop anywhere on the machine affects all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, available_parallelism};

use anyhow::{anyhow, bail};

use super::injectable::InjectableFault;
use crate::scenario::object::StressChaos;

/// Busy loops per CPU, so that no other process has a CPU to itself.
const LOOPS_PER_CPU: usize = 2;

/// Busy loops.
struct CpuStress {
    workers: usize,
    ended: Arc<AtomicBool>,
    loops: Vec<JoinHandle<()>>,
}

pub(crate) fn prepare(chaos: &StressChaos) -> Box<dyn InjectableFault> {
    // The requested number of workers may be too low to saturate a large machine.
    let enough = available_parallelism().map_or(LOOPS_PER_CPU, |processors| processors.get() * LOOPS_PER_CPU);
    Box::new(CpuStress {
        workers: chaos.stressors.cpu.workers.max(enough),
        ended: Arc::default(),
        loops: Vec::new(),
    })
}

impl InjectableFault for CpuStress {
    fn inject(&mut self) -> anyhow::Result<()> {
        for _ in 0..self.workers {
            let ended = Arc::clone(&self.ended);
            self.loops.push(std::thread::spawn(move || {
                while !ended.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            }));
        }
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        if self.loops.is_empty() || self.loops.iter().any(JoinHandle::is_finished) {
            bail!("a busy loop has exited");
        }
        Ok(())
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        self.ended.store(true, Ordering::Relaxed);
        let mut ends = self.loops.drain(..).map(JoinHandle::join);
        ends.try_for_each(|end| end.map_err(|_| anyhow!("a busy loop panicked")))
    }
}
