//! Network partitions. Each cut is one-way, so a full partition is two cuts.

use std::collections::BTreeSet;

use bloodraven_types::SiteName;

/// A network endpoint.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Node {
    /// A process of the deployment.
    Process(&'static str),
    /// A site's server.
    Site(SiteName),
    /// The API server.
    Api,
    /// The bus.
    Bus,
}

/// The set of links that are cut.
#[derive(Clone, Debug, Default)]
pub struct Network(BTreeSet<(Node, Node)>);

impl Network {
    /// Drops all traffic from `from` to `to`.
    pub fn cut(&mut self, from: Node, to: Node) {
        self.0.insert((from, to));
    }

    /// Restores traffic from `from` to `to`.
    pub fn restore(&mut self, from: Node, to: Node) {
        self.0.remove(&(from, to));
    }

    /// Restores all links.
    pub fn restore_all(&mut self) {
        self.0.clear();
    }

    /// Whether no link is cut.
    pub(crate) fn has_no_cuts(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether traffic from `from` reaches `to`.
    pub fn can_reach(&self, from: &Node, to: &Node) -> bool {
        self.0.is_empty() || !self.0.iter().any(|(start, end)| start == from && end == to)
    }
}
