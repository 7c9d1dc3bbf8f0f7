//! The published routing state: labels and DNS.

use std::collections::BTreeMap;

use bloodraven_ports::PodLabels;
use bloodraven_types::SiteName;

/// The labels and DNS record that route clients.
#[derive(Clone, Debug, Default)]
pub struct PublishedState {
    /// The labels of each site's pods.
    pub labels: BTreeMap<SiteName, PodLabels>,
    /// The site that the DNS record names.
    pub dns: Option<SiteName>,
    /// The number of DNS updates, used as the version for conditional updates.
    pub dns_changes: u64,
    /// Whether labels cannot be set.
    pub labels_fail: bool,
    /// Whether the DNS record cannot be changed.
    pub dns_fails: bool,
}
