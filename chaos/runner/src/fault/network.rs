//! Network faults between containers, injected with one container's packet filter: partitions, one-way partitions,
//! packet loss, bandwidth limits and delay.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};

use super::delay::DelayedContainer;
use super::injectable::InjectableFault;
use super::link::{LinkProbe, Reachability};
use crate::environment::{Container, Pods, Project};
use crate::scenario::Shape;
use crate::scenario::object::{Direction, NetworkAction, NetworkChaos};

/// The name prefix of every fault's nftables table.
pub(crate) const TABLE_PREFIX: &str = "bloodraven_chaos";
/// The API server's name in a cluster, and the corresponding Compose service.
const API_SERVER: (&str, &str) = ("kubernetes.default.svc", "kube-apiserver");
/// The number of datagrams sent to measure loss. It must fit in a socket's receive buffer.
const DATAGRAMS: u32 = 200;
/// The allowed error of the measured loss, in percentage points.
const LOSS_TOLERANCE_PERCENT: u32 = 12;
/// The number of bytes sent to measure bandwidth.
const BANDWIDTH_PROBE_BYTES: usize = 300_000;

/// A network fault between containers.
struct NetworkFault {
    chaos: NetworkChaos,
    shape: Shape,
    sources: Vec<Container>,
    targets: Vec<Ipv4Addr>,
    /// The containers with these addresses.
    receivers: Vec<Container>,
    /// Connections in each direction, established before the fault.
    lines: Vec<(LinkProbe, LinkProbe)>,
    /// The rules, each in a container's network.
    tables: Vec<(Container, String)>,
    delayed: Vec<DelayedContainer>,
}

/// The rules for traffic between two containers, from the first one's perspective.
struct Rules {
    out: String,
    back: String,
}

pub(super) fn prepare(
    project: &Project,
    pods: &Pods,
    chaos: &NetworkChaos,
    shape: Shape,
) -> anyhow::Result<Box<dyn InjectableFault>> {
    let sources = pods.select(&chaos.selector, chaos.mode)?;
    let sources = containers(project, sources.iter().map(|pod| pod.network.as_str()))?;
    let mut names: Vec<String> = Vec::new();
    if let Some(target) = &chaos.target {
        names.extend(
            pods.select(&target.selector, target.mode)?
                .into_iter()
                .map(|pod| pod.network),
        );
    }
    for host in &chaos.external_targets {
        if host != API_SERVER.0 {
            bail!("externalTargets: {host} is not supported; only {} is", API_SERVER.0);
        }
        names.push(API_SERVER.1.to_owned());
    }
    let is_two_way = chaos.direction == Direction::Both;
    match chaos.action {
        NetworkAction::Partition => {}
        NetworkAction::Loss | NetworkAction::Bandwidth if is_two_way => {}
        NetworkAction::Delay if chaos.direction == Direction::To => {}
        NetworkAction::Loss | NetworkAction::Bandwidth => bail!("this action supports only the direction `both`"),
        NetworkAction::Delay => bail!("this action supports only the direction `to`"),
    }
    let mut targets = containers(project, names.iter().map(String::as_str))?;
    let is_source = |target: &Container| sources.iter().any(|source| source.service == target.service);
    if sources.len() > 1 && targets.iter().any(is_source) {
        bail!("selector and target overlap, so Chaos Mesh would also disturb the links between the selected pods");
    }
    targets.retain(|target| !is_source(target));
    if targets.is_empty() {
        bail!("a target is required, because a fully isolated host cannot be verified");
    }
    let pairs = sources
        .iter()
        .flat_map(|source| targets.iter().map(move |target| (source, target)));
    let lines: anyhow::Result<_> = pairs
        .map(|(source, target)| Ok((LinkProbe::new(source, target)?, LinkProbe::new(target, source)?)))
        .collect();
    let lines = lines?;
    Ok(Box::new(NetworkFault {
        shape,
        lines,
        ..NetworkFault::new(chaos, sources, targets)
    }))
}

/// The fault as written, between these networks and towards the `external` addresses. It is not verified.
pub(crate) fn between(
    chaos: &NetworkChaos,
    sources: Vec<Container>,
    targets: Vec<Container>,
    external: &[Ipv4Addr],
) -> Box<dyn InjectableFault> {
    let mut fault = NetworkFault::new(chaos, sources, targets);
    fault.targets.extend(external);
    Box::new(fault)
}

impl NetworkFault {
    fn new(chaos: &NetworkChaos, sources: Vec<Container>, receivers: Vec<Container>) -> Self {
        Self {
            chaos: chaos.clone(),
            shape: Shape::AsWritten,
            targets: receivers.iter().map(|receiver| receiver.address).collect(),
            receivers,
            lines: Vec::new(),
            sources,
            tables: Vec::new(),
            delayed: Vec::new(),
        }
    }
}

fn containers<'a>(project: &Project, services: impl Iterator<Item = &'a str>) -> anyhow::Result<Vec<Container>> {
    let mut services: Vec<&str> = services.collect();
    services.sort_unstable();
    services.dedup();
    services
        .into_iter()
        .map(|service| Container::of(project, service))
        .collect()
}

impl InjectableFault for NetworkFault {
    fn inject(&mut self) -> anyhow::Result<()> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        if self.chaos.action == NetworkAction::Delay {
            let latency = latency(&self.chaos)?;
            let sources: Vec<Ipv4Addr> = self.sources.iter().map(|source| source.address).collect();
            for receiver in &self.receivers {
                let delayed = DelayedContainer::start(receiver, latency)?;
                self.delayed.push(delayed);
                let delayed = self.delayed.last_mut().context("a link that was just slowed down")?;
                delayed.delay(&sources)?;
            }
            return Ok(());
        }
        let rules = rules(&self.chaos, self.shape)?;
        for source in &self.sources {
            let table = format!("{TABLE_PREFIX}_{}", NUMBER.fetch_add(1, Ordering::Relaxed));
            source.load_nft_rules(&rules.table(&table, &self.targets))?;
            self.tables.push((source.clone(), table));
        }
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        verify_link(&self.chaos, self.shape, &mut self.lines)
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        // A missing table is an error too, because the partition did not last until the end. A table that could not be
        // deleted stays in the list for a retry.
        let mut healed = Vec::new();
        self.tables.retain(|(container, table)| {
            let deleted = container.load_nft_rules(&format!("delete table inet {table}\n"));
            let is_left = deleted.is_err();
            healed.push(deleted);
            is_left
        });
        healed.extend(self.delayed.drain(..).map(DelayedContainer::stop));
        healed.into_iter().collect()
    }
}

impl Rules {
    fn table(&self, name: &str, targets: &[Ipv4Addr]) -> String {
        let targets: Vec<String> = targets.iter().map(ToString::to_string).collect();
        let targets = targets.join(", ");
        let chain = |name: &str, hook: &str, end: &str, verdicts: &str| {
            let rules = verdicts
                .lines()
                .map(|verdict| format!("    ip {end} {{ {targets} }} {verdict}\n"));
            let rules: String = rules.collect();
            format!("  chain {name} {{\n    type filter hook {hook} priority 0;\n{rules}  }}\n")
        };
        let (out, back) = (
            chain("out", "output", "daddr", &self.out),
            chain("back", "input", "saddr", &self.back),
        );
        format!("table inet {name} {{\n{out}{back}}}\n")
    }
}

/// Returns the rules for both directions. A one-way partition matches on which side opened the connection; matching on
/// packets alone would also drop the replies of the other direction.
fn rules(chaos: &NetworkChaos, shape: Shape) -> anyhow::Result<Rules> {
    let both = |verdict: String| Rules {
        out: verdict.clone(),
        back: verdict,
    };
    Ok(match chaos.action {
        NetworkAction::Partition => {
            let verdict = if shape.is_reset() {
                "tcp flags & rst == rst accept\nmeta l4proto tcp reject with tcp reset\ndrop"
            } else {
                "drop"
            };
            let only = |way: &str| {
                verdict
                    .lines()
                    .map(|rule| format!("ct direction {way} {rule}\n"))
                    .collect()
            };
            let one_way = |out, back| Rules {
                out: only(out),
                back: only(back),
            };
            match direction(chaos, shape) {
                Direction::Both => both(verdict.to_owned()),
                Direction::To => one_way("original", "reply"),
                Direction::From => one_way("reply", "original"),
            }
        }
        NetworkAction::Loss => both(format!("numgen random mod 100 < {} drop", configured_loss(chaos)?)),
        NetworkAction::Bandwidth => {
            let bytes = bytes_per_second(chaos)?;
            let burst = chaos.bandwidth.as_ref().map_or(0, |bandwidth| bandwidth.buffer);
            both(format!("limit rate over {bytes} bytes/second burst {burst} bytes drop"))
        }
        NetworkAction::Delay => bail!("packet filter rules cannot delay packets"),
    })
}

fn direction(chaos: &NetworkChaos, shape: Shape) -> Direction {
    match shape {
        Shape::OneWayTo | Shape::ResetTo => Direction::To,
        Shape::OneWayFrom | Shape::ResetFrom => Direction::From,
        Shape::AsWritten | Shape::Reset | Shape::Killed | Shape::Stopped | Shape::Frozen => chaos.direction,
    }
}

/// Verifies the fault from both ends.
fn verify_link(chaos: &NetworkChaos, shape: Shape, lines: &mut [(LinkProbe, LinkProbe)]) -> anyhow::Result<()> {
    match chaos.action {
        NetworkAction::Partition => {
            let closed = if shape.is_reset() {
                Reachability::Refused
            } else {
                Reachability::TimedOut
            };
            let (there, back) = match direction(chaos, shape) {
                Direction::Both => (closed, closed),
                Direction::To => (closed, Reachability::Open),
                Direction::From => (Reachability::Open, closed),
            };
            // Check in parallel, because each check waits for a timeout.
            std::thread::scope(|scope| {
                let probes: Vec<_> = lines
                    .iter_mut()
                    .flat_map(|(one, other)| [(one, there), (other, back)])
                    .map(|(line, expected)| scope.spawn(move || line.check(expected)))
                    .collect();
                probes
                    .into_iter()
                    .try_for_each(|probe| probe.join().unwrap_or_else(|_| bail!("a link check panicked")))
            })
        }
        NetworkAction::Loss => {
            let wanted = configured_loss(chaos)?;
            for line in lines.iter().flat_map(|(there, back)| [there, back]) {
                let seen = line.measure_loss()?;
                if seen.abs_diff(wanted) > LOSS_TOLERANCE_PERCENT || seen == 0 {
                    bail!("{seen} of 100 datagrams were lost, expected {wanted}");
                }
            }
            Ok(())
        }
        NetworkAction::Bandwidth => {
            let bytes = bytes_per_second(chaos)?;
            for line in lines.iter_mut().flat_map(|(there, back)| [there, back]) {
                let took = line
                    .transfer(BANDWIDTH_PROBE_BYTES)
                    .context("sending through a narrow link")?;
                let least = Duration::from_secs_f64(
                    0.5 * f64::from(u32::try_from(BANDWIDTH_PROBE_BYTES)?) / f64::from(u32::try_from(bytes)?),
                );
                if took < least {
                    bail!("{BANDWIDTH_PROBE_BYTES} bytes arrived within {took:?}, expected {bytes} bytes per second");
                }
            }
            Ok(())
        }
        NetworkAction::Delay => {
            let latency = latency(chaos)?;
            lines.iter_mut().try_for_each(|(line, _)| verify_delay(line, latency))
        }
    }
}

/// Verifies that traffic is delayed in the outbound direction only.
fn verify_delay(line: &mut LinkProbe, latency: Duration) -> anyhow::Result<()> {
    line.extend_timeout(latency).context("setting a deadline")?;
    // A busy machine may delay the reply too, but not every time.
    for _ in 0..3 {
        let (there, back) = line.round_trip().context("sending through a slow link")?;
        if there < latency {
            bail!("a byte arrived within {there:?}, expected a delay of {latency:?}");
        }
        if back < latency {
            return Ok(());
        }
    }
    bail!("the return path is also delayed by {latency:?}")
}

fn latency(chaos: &NetworkChaos) -> anyhow::Result<Duration> {
    Ok(chaos.delay.as_ref().context("spec.delay is missing")?.latency.get())
}

impl LinkProbe {
    /// Measures the datagram loss in percent.
    fn measure_loss(&self) -> anyhow::Result<u32> {
        let receiver = self.send_datagrams(DATAGRAMS)?;
        receiver
            .set_read_timeout(Some(Duration::from_millis(200)))
            .context("setting a deadline")?;
        let mut arrived = 0;
        while receiver.recv(&mut [0]).is_ok() {
            arrived += 1;
        }
        Ok(100 - 100 * arrived / DATAGRAMS)
    }
}

fn configured_loss(chaos: &NetworkChaos) -> anyhow::Result<u32> {
    let loss = &chaos.loss.as_ref().context("spec.loss is missing")?.loss;
    let share = loss.parse().ok().filter(|share| *share <= 100);
    share.with_context(|| format!("spec.loss.loss: {loss:?} must be a whole number from 0 to 100"))
}

/// `1mbps` is a million bytes a second, as `tc` reads it.
fn bytes_per_second(chaos: &NetworkChaos) -> anyhow::Result<u64> {
    let rate = &chaos.bandwidth.as_ref().context("spec.bandwidth is missing")?.rate;
    let units = [
        ("gbps", 1_000_000_000),
        ("mbps", 1_000_000),
        ("kbps", 1_000),
        ("bps", 1),
    ];
    let read = units.into_iter().find_map(|(unit, bytes)| {
        let number: u64 = rate.strip_suffix(unit)?.trim().parse().ok()?;
        number.checked_mul(bytes)
    });
    read.with_context(|| format!("spec.bandwidth.rate: {rate:?} is not a rate such as 1mbps"))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::{bytes_per_second, rules};
    use crate::scenario::Shape;
    use crate::scenario::object::NetworkChaos;

    fn chaos(more: &str) -> NetworkChaos {
        serde_saphyr::from_str(&format!("{{ mode: all, selector: {{}}, {more} }}")).unwrap()
    }

    /// A partition drops traffic in both directions, a one-way partition drops only connections that one side opened,
    /// and a reset rejects them.
    #[test]
    fn shapes_become_rules() {
        let cut = chaos("action: partition, direction: both");
        let table = |shape| rules(&cut, shape).unwrap().table("t", &[Ipv4Addr::new(10, 0, 0, 1)]);
        let silent = table(Shape::AsWritten);
        assert!(silent.contains("ip daddr { 10.0.0.1 } drop") && silent.contains("ip saddr { 10.0.0.1 } drop"));
        assert!(table(Shape::OneWayTo).contains("ip daddr { 10.0.0.1 } ct direction original drop"));
        assert!(table(Shape::OneWayFrom).contains("ip saddr { 10.0.0.1 } ct direction original drop"));
        assert!(table(Shape::Reset).contains("reject with tcp reset"));
        assert!(table(Shape::ResetTo).contains("ip daddr { 10.0.0.1 } ct direction original meta l4proto tcp reject"));
    }

    /// Rates are parsed as `tc` parses them, and invalid rates are rejected.
    #[test]
    fn rates_are_read() {
        let rate = |rate: &str| {
            let more = format!("action: bandwidth, bandwidth: {{ rate: {rate}, limit: 1, buffer: 1 }}");
            bytes_per_second(&chaos(&more))
        };
        assert_eq!(rate("1mbps").unwrap(), 1_000_000);
        assert_eq!(rate("64kbps").unwrap(), 64_000);
        assert!(rate("fast").is_err());
    }
}
