//! Network delay: the kernel queues a container's packets to user space, which releases each after the delay. This
//! works on kernels without netem.
//!
//! Packets are delayed at the receiver. A sender charges packets that have not left its host to the socket's buffer,
//! and would send only a few at a time.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use nfq::{Message, Queue, Verdict};

use crate::environment::{Container, checked_output};

/// The queue number. The network namespace has no other queue.
const QUEUE: u16 = 7;
/// The iptables target that queues packets.
const TARGET: &str = "NFQUEUE";
/// The resolution of the delay.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum queue length: more than one second of a busy site's traffic.
const MAX_QUEUE_LENGTH: u32 = 16_384;

/// A container that receives packets from some addresses with a delay.
pub(super) struct DelayedContainer {
    container: Container,
    rules: Vec<Vec<String>>,
    ended: Arc<AtomicBool>,
    thread: JoinHandle<std::io::Result<()>>,
}

impl DelayedContainer {
    /// Prepares to delay the container's incoming packets.
    pub(super) fn start(container: &Container, latency: Duration) -> anyhow::Result<Self> {
        let queue = container.enter(|| {
            let mut queue = Queue::open()?;
            queue.bind(QUEUE)?;
            queue.set_queue_max_len(QUEUE, MAX_QUEUE_LENGTH)?;
            queue.set_nonblocking(true);
            Ok(queue)
        })?;
        let ended = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&ended);
        Ok(Self {
            container: container.clone(),
            rules: Vec::new(),
            ended,
            thread: std::thread::spawn(move || release_packets(queue, latency, &stop_flag)),
        })
    }

    /// Delays packets from `sources`.
    pub(super) fn delay(&mut self, sources: &[Ipv4Addr]) -> anyhow::Result<()> {
        for source in sources {
            let (source, queue) = (source.to_string(), QUEUE.to_string());
            let rule = [
                "PREROUTING",
                "-s",
                &source,
                "-j",
                TARGET,
                "--queue-num",
                &queue,
                "--queue-bypass",
            ];
            let rule = rule.map(str::to_owned).to_vec();
            iptables(&self.container, "-A", &rule)?;
            self.rules.push(rule);
        }
        Ok(())
    }

    /// Stops delaying packets.
    pub(super) fn stop(self) -> anyhow::Result<()> {
        let deleted: Vec<_> = self
            .rules
            .iter()
            .map(|rule| iptables(&self.container, "-D", rule))
            .collect();
        self.ended.store(true, Ordering::Relaxed);
        let passed_on = self
            .thread
            .join()
            .map_err(|_| anyhow!("the thread that delays packets panicked"))?;
        passed_on.context("delaying packets")?;
        deleted.into_iter().try_for_each(|deleted| deleted.map(drop))
    }
}

/// Returns the queueing rules that remain in a container's network namespace.
pub(super) fn leftover_rules(container: &Container) -> anyhow::Result<Vec<String>> {
    let rules = iptables(container, "-S", &[])?;
    Ok(rules
        .lines()
        .filter(|rule| rule.contains(TARGET))
        .map(str::to_owned)
        .collect())
}

fn iptables(container: &Container, action: &str, rule: &[String]) -> anyhow::Result<String> {
    let mut command = container.command_in_namespace("iptables");
    let output = command.args(["-t", "mangle", action]).args(rule).output();
    checked_output("iptables", output.context("a slow link needs iptables")?)
}

/// Releases each packet after the delay, and all remaining packets on shutdown.
fn release_packets(mut queue: Queue, latency: Duration, ended: &AtomicBool) -> std::io::Result<()> {
    let mut waiting: VecDeque<(Instant, Message)> = VecDeque::new();
    loop {
        let is_ended = ended.load(Ordering::Relaxed);
        match queue.recv() {
            Ok(message) => {
                waiting.push_back((Instant::now() + latency, message));
                continue;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        while let Some((_, mut message)) = waiting.pop_front_if(|(due, _)| is_ended || *due <= Instant::now()) {
            message.set_verdict(Verdict::Accept);
            queue.verdict(message)?;
        }
        if is_ended {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
