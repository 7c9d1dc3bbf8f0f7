//! Schedules the check of the primary's host, and applies its result.

use bloodraven_health::detection::PrimaryState;
use bloodraven_health::detection::host_silence::host_check_time;
use bloodraven_ports::{Bus, Clock, HostResponse, Ports};
use bloodraven_types::Group;

use super::{Topology, report_transition};
use crate::topology_manager::observe::host_check::HostTarget;

impl<P: Ports, B: Bus> Topology<P, B> {
    pub(super) fn schedule_host_check(&mut self, group: &Group, primary: &PrimaryState) {
        let last = self.losses.last_primary();
        let next = || {
            let at = host_check_time(&group.spec, &self.sites, last)?;
            let site = group.site(last.site.as_ref()?)?;
            Some((
                at,
                HostTarget::new(group, site, self.sites.get(&site.name)?.round_trip?),
            ))
        };
        let is_in_doubt = matches!(primary, PrimaryState::Undecided | PrimaryState::Alive { .. });
        self.host_check.schedule(is_in_doubt.then(next).flatten());
    }

    /// A result is outdated if a probe has shown contact with the primary since the check began.
    pub(super) fn apply_host_check(&mut self, group: &Group, response: HostResponse) {
        let (last, now) = (self.losses.last_primary(), self.ctx.clock.monotonic());
        let is_current = host_check_time(&group.spec, &self.sites, last).is_some_and(|at| at <= now);
        let name = last.site.as_ref().filter(|_| is_current);
        let Some((name, site)) = name.and_then(|name| Some((name, self.sites.get_mut(name)?))) else {
            return;
        };
        tracing::info!(group = %group.key, site = %name, ?response, "checked the primary's host");
        let (before, is_silent) = (site.detector.status().state, response == HostResponse::Silent);
        site.detector.record_host_check(is_silent, now);
        if is_silent {
            self.latest_probes.record_silent_host(&group.key, name, now);
        }
        let after = site.detector.status().state;
        if after != before {
            (site.is_unreported, self.changes) = (true, self.changes + 1);
            report_transition(&self.report, group, name, before, after);
        }
    }
}
