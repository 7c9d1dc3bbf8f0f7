//! The statements that change a replica, and the sequences that several procedures share.

use bloodraven_group::durability::{self, AckDuty};
use bloodraven_group::restore::saved_channel;
use bloodraven_gtid::GtidSet;
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{Group, SiteName, SiteSpec};

/// The address at which other sites replicate from a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The host.
    pub host: String,
    /// The port for clients.
    pub port: u16,
}

impl From<&SiteSpec> for Endpoint {
    fn from(site: &SiteSpec) -> Self {
        Self {
            host: site.host.clone(),
            port: site.port,
        }
    }
}

/// A change to a server's channel or to its semi-sync settings. Each needs the role lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// `STOP REPLICA IO_THREAD`.
    StopReceiver,
    /// `START REPLICA IO_THREAD`.
    StartReceiver,
    /// `START REPLICA SQL_THREAD`.
    StartApplier,
    /// Starts the applier, which stops when it reaches the relay log file with this name.
    StartApplierBefore(String),
    /// `STOP REPLICA`.
    StopThreads,
    /// `START REPLICA`.
    StartThreads,
    /// Gives a stopped receiver this source and the current credentials, and starts it. The running applier keeps the relay log.
    RepointReceiver(Endpoint),
    /// Sets the source while both threads are stopped. This deletes the relay log, which may hold only these transactions.
    SetSource(Endpoint, GtidSet),
    /// Gives a stopped receiver this outside source, and starts it. Unless the applier runs, this deletes the relay log, which
    /// may hold only these transactions, and starts the applier with a limit before the new connection.
    FollowSource(Box<SourceSpec>, GtidSet),
    /// Stops the applier and sets `SOURCE_DELAY`.
    SetDelay(u64),
    /// Replaces the configured TLS settings of a channel that has never been started.
    SetTls(ChannelTls),
    /// Removes a channel that has applied everything.
    Detach,
    /// Sets the replica side of semi-sync, from the receiver's next connection on.
    Acknowledge(bool),
    /// Makes commits wait for this many acknowledgements.
    RequireAcknowledgements(u32),
    /// Disables the source side of semi-sync.
    StopWaiting,
}

/// A site acknowledges only while the status lists it, because an emergency failover relies on that list.
pub(super) fn acknowledge_if_listed(group: &Group, site: &SiteName) -> Option<Change> {
    let is_acker = group
        .site(site)
        .is_some_and(|site| durability::is_acker(&group.spec, site));
    (is_acker && durability::is_listed_acker(group, site)).then_some(Change::Acknowledge(true))
}

fn create_channel(group: &Group, site: &SiteName, source: &SiteSpec) -> Vec<Change> {
    let mut changes = vec![Change::SetSource(source.into(), GtidSet::new())];
    changes.extend(saved_channel(group, site).map(|saved| Change::SetTls(saved.tls.clone())));
    changes
}

/// Starts both threads, after creating a channel if there is a `new_source`.
///
/// No site acknowledges the applier's commits, so the source side of semi-sync is disabled. That takes a second, so the receiver
/// is started first.
pub fn resume(group: &Group, site: &SiteName, new_source: Option<&SiteSpec>) -> Vec<Change> {
    let mut changes = new_source.map_or_else(Vec::new, |source| create_channel(group, site, source));
    if group.spec.wait_count().is_some() {
        changes.extend(acknowledge_if_listed(group, site));
        changes.extend([Change::StartReceiver, Change::StopWaiting]);
    }
    changes.push(Change::StartThreads);
    changes
}

/// Gives a restored replica the channel that it had before. Convergence attaches a site that had none.
pub fn after_restore(group: &Group, site: &SiteName, primary: &SiteSpec, has_channel: bool) -> Vec<Change> {
    // An earlier attempt may have attached it to another site.
    let mut changes = Vec::from_iter(has_channel.then_some(Change::Detach));
    let saved = saved_channel(group, site).filter(|_| *site != primary.name);
    if let Some((spec, saved)) = group.site(site).zip(saved) {
        changes.extend(create_channel(group, site, primary));
        if saved.source_delay_seconds > 0 {
            changes.push(Change::SetDelay(saved.source_delay_seconds));
        } else if durability::ack_duty(group, &primary.name, spec) == AckDuty::Acknowledge {
            changes.extend(acknowledge_if_listed(group, site));
        }
        changes.push(Change::StartThreads);
    }
    changes
}
