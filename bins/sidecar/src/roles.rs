//! `/primary` and `/replica`, the health checks with which a load balancer finds the servers, as with Patroni.
//!
//! With a write lease, `/primary` depends only on the server and the lease, and so works while the API server is down.

use std::time::Duration;

use bloodraven_group::primary;
use bloodraven_health::status::roles::readable_sites;
use bloodraven_lease::ServerState;
use bloodraven_service::{Failing, Health};
use bloodraven_types::{ConfigDuration, Group, MonotonicTime, SiteName};
use tokio::sync::watch;
use tokio::time::Instant;

/// The server is probed four times a second. An older result means that it, or the sidecar's loop, has stalled.
const PROBE_MAX_AGE: Duration = Duration::from_secs(3);
/// The group is passed on every two seconds. An older copy says nothing about the current lag.
const LAG_MAX_AGE: Duration = Duration::from_secs(10);

/// Collects the facts for both endpoints. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Roles(watch::Sender<Known>);

#[derive(Default)]
struct Known {
    /// Until when the server counts as the lease's writable holder.
    primary_until: Option<Instant>,
    /// Until when the server counts as read-only.
    read_only_until: Option<Instant>,
    /// The group, and when it was read.
    group: Option<(Group, Instant)>,
}

/// Takes the query string, and returns why the site does not have the role.
type Check = fn(&Known, &SiteName, &str) -> Result<(), String>;

impl Roles {
    /// Adds both endpoints.
    pub(crate) fn serve(health: &Health, site: &SiteName) -> Self {
        let roles = Self(watch::Sender::default());
        let checks: [(_, Check); 2] = [
            ("primary", |known, site, _| known.check_primary(site)),
            ("replica", Known::check_replica),
        ];
        for (name, check) in checks {
            let (known, site) = (roles.0.subscribe(), site.clone());
            health.serve_hook(name, move |query| {
                let failure = check(&known.borrow(), &site, query).err();
                std::future::ready(failure.map(|reason| Failing {
                    name: name.to_owned(),
                    reason,
                }))
            });
        }
        roles
    }

    pub(crate) fn record_server(&self, server: &ServerState, now: MonotonicTime) {
        let after = |left| Some(Instant::now() + left);
        self.0.send_modify(|known| {
            (known.primary_until, known.read_only_until) = match server {
                ServerState::Writable { proof, deadline, .. } => (proof.and(after(deadline.since(now))), None),
                ServerState::ReadOnly { seen } => (None, after(PROBE_MAX_AGE.saturating_sub(now.since(*seen)))),
                ServerState::Unknown | ServerState::Exited { .. } | ServerState::Fencing(_) => (None, None),
            };
        });
    }

    pub(crate) fn record_group(&self, group: Option<Group>) {
        self.0
            .send_modify(|known| known.group = group.map(|group| (group, Instant::now())));
    }
}

impl Known {
    /// The group, if it has no write lease. The sidecar then does not track its server, and follows the status.
    fn group_without_lease(&self) -> Option<&Group> {
        let (group, _) = self.group.as_ref()?;
        (!group.spec.write_lease.enabled).then_some(group)
    }

    fn check_primary(&self, site: &SiteName) -> Result<(), String> {
        match self.group_without_lease() {
            Some(group) if primary::published(group) == Some(site) => Ok(()),
            Some(_) => Err(format!("{site} is not the group's primary")),
            None if is_ahead(self.primary_until) => Ok(()),
            None => Err(format!("{site} is not writable under the write lease")),
        }
    }

    fn check_replica(&self, site: &SiteName, query: &str) -> Result<(), String> {
        let limit = parse_lag(query)?;
        let (group, read) = self.group.as_ref().ok_or("the group has not been read")?;
        let is_read_only = self.group_without_lease().is_some() || is_ahead(self.read_only_until);
        if !is_read_only || readable_sites(group).get(site) != Some(&true) {
            return Err(format!("{site} is not a healthy replica"));
        }
        let status = group.status.sites.iter().find(|known| known.name == site.as_str());
        let lag = status.and_then(|status| status.seconds_behind_source);
        match (limit, lag.filter(|_| read.elapsed() <= LAG_MAX_AGE)) {
            (Some(limit), Some(lag)) if Duration::from_secs(lag) > limit => {
                Err(format!("{site} is {lag} s behind (limit {limit:?})"))
            }
            (Some(_), None) => Err(format!("the lag of {site} is unknown")),
            _ => Ok(()),
        }
    }
}

fn is_ahead(time: Option<Instant>) -> bool {
    time.is_some_and(|time| Instant::now() < time)
}

/// A bare number is refused, because Patroni's users would mean bytes.
fn parse_lag(query: &str) -> Result<Option<Duration>, String> {
    let value = query.split('&').find_map(|pair| pair.strip_prefix("lag="));
    let parsed = value.map(|value| value.parse().map(ConfigDuration::get)).transpose();
    parsed.map_err(|_| "lag must be a duration with its unit, such as lag=10s".to_owned())
}
