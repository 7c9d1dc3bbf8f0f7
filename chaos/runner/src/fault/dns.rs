//! DNS failures: queries to the name server of a container's network are refused.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use anyhow::{Context, bail};

use super::injectable::InjectableFault;
use super::network::TABLE_PREFIX;
use crate::environment::{Container, Pods, Project};
use crate::scenario::object::{DnsAction, DnsChaos};

/// Docker's name server, as each container sees it.
const NAME_SERVER: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 0, 11), 53);
/// The timeout for a DNS response.
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// A query for the address of `kube-apiserver`: header, name, type A, class IN.
const DNS_QUERY: &[u8] = b"\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x0ekube-apiserver\x00\x00\x01\x00\x01";

/// Containers in which DNS lookups fail.
struct DnsFault {
    containers: Vec<Container>,
    /// The number of containers in which the rules are installed.
    cut: usize,
}

pub(super) fn prepare(project: &Project, pods: &Pods, chaos: &DnsChaos) -> anyhow::Result<Box<dyn InjectableFault>> {
    let DnsAction::Error = chaos.action;
    let pods = pods.select(&chaos.selector, chaos.mode)?;
    let containers: anyhow::Result<Vec<_>> = pods.iter().map(|pod| Container::of(project, &pod.network)).collect();
    let containers = containers?;
    for container in &containers {
        if !can_resolve_names(container)? {
            bail!("DNS lookups in {} failed before the fault", container.service);
        }
    }
    Ok(Box::new(DnsFault { containers, cut: 0 }))
}

impl InjectableFault for DnsFault {
    fn inject(&mut self) -> anyhow::Result<()> {
        for container in &self.containers {
            // The rule must run before Docker redirects the query to its own port.
            container.load_nft_rules(&format!(
                "table inet {TABLE_PREFIX}_names {{\n  chain out {{\n    type filter hook output priority -150;\n    udp dport 53 reject\n    \
                 tcp dport 53 reject with tcp reset\n  }}\n}}\n"
            ))?;
            self.cut += 1;
        }
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        for container in &self.containers {
            if can_resolve_names(container)? {
                bail!("DNS lookups in {} still succeed", container.service);
            }
        }
        Ok(())
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        // Track progress, so that a retry resumes at the container that failed.
        while let Some(container) = self.cut.checked_sub(1).and_then(|last| self.containers.get(last)) {
            container.load_nft_rules(&format!("delete table inet {TABLE_PREFIX}_names\n"))?;
            self.cut -= 1;
        }
        Ok(())
    }
}

fn can_resolve_names(container: &Container) -> anyhow::Result<bool> {
    let answer = container.enter(|| {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.set_read_timeout(Some(DNS_TIMEOUT))?;
        socket.connect(NAME_SERVER)?;
        Ok(socket.send(DNS_QUERY).and_then(|_| socket.recv(&mut [0; 512])).is_ok())
    });
    answer.context("sending a DNS query")
}
