//! The input of the server checks, and the single place that decides how a server may be written to.

use std::collections::BTreeMap;

use bloodraven_group::standby;
use bloodraven_types::enums::SiteRole;
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{Group, SiteName, plugin};

use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::{Action, Need, Stage, Step};
use crate::role::{AccountSpec, Role};
use crate::sql::Sql;

/// The group, its accounts and its servers.
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a> {
    /// The group.
    pub group: &'a Group,
    /// The accounts that the group needs.
    pub accounts: &'a [AccountSpec],
    /// The servers that could be inspected.
    pub servers: &'a BTreeMap<SiteName, Server>,
    /// The access-denied message for each account that was rejected with the provided password.
    pub refused: &'a BTreeMap<(SiteName, Role), String>,
    /// The primary site, if the user specified it.
    pub named_primary: Option<&'a SiteName>,
    /// The TLS settings for new replicas. If `None`, they encrypt when the primary supports TLS, and verify nothing.
    pub replication_tls: Option<&'a ChannelTls>,
    /// Whether controllers manage the group. If so, they make a primary that starts read-only writable again.
    pub is_managed: bool,
}

impl Survey<'_> {
    /// Determines the current or intended primary.
    pub(crate) fn primary(&self) -> Result<SiteName, Finding> {
        if let Some(named) = self.named_primary {
            return Ok(named.clone());
        }
        let active = self.group.status.active_site.as_ref();
        let is_open = |site: &&SiteName| self.servers.get(*site).is_some_and(|server| !server.is_fenced());
        if let Some(active) = active.filter(|site| is_open(site) || standby::is_standby(self.group)) {
            return Ok(active.clone());
        }
        let candidates = self.group.spec.sites.iter().filter(|site| match site.role {
            SiteRole::PrimaryCandidate => true,
            SiteRole::DisasterRecovery | SiteRole::ReadOnly => false,
        });
        let roots: Vec<(&SiteName, &Server)> = candidates
            .filter_map(|site| self.servers.get_key_value(&site.name))
            .filter(|(_, server)| server.settings.channels.is_empty())
            .collect();
        let only = |wanted: &dyn Fn(&SiteName, &Server) -> bool| {
            let mut found = roots.iter().filter(|(site, server)| wanted(site, server));
            found
                .next()
                .filter(|_| found.next().is_none())
                .map(|(site, _)| (*site).clone())
        };
        only(&|_, _| true)
            .or_else(|| only(&|site, _| Some(site) == active))
            .or_else(|| only(&|_, server| !server.is_fenced()))
            .or_else(|| only(&|_, server| server.has_data))
            .ok_or_else(|| {
                let names: Vec<&str> = roots.iter().map(|(site, _)| site.as_str()).collect();
                let detail = if names.is_empty() {
                    "cannot determine the primary: every PrimaryCandidate is a replica or could not be inspected"
                        .to_owned()
                } else {
                    format!(
                        "cannot determine the primary: {} have no replication source",
                        names.join(" and ")
                    )
                };
                let fix = match active.filter(|site| !self.servers.contains_key(*site)) {
                    Some(site) => format!(
                        "fix the access to {site}, the active site; then {}",
                        plugin!(self.group.key, "doctor")
                    ),
                    None => plugin!(self.group.key, "prepare", "--primary", "SITE"),
                };
                Finding::error(detail).with_fix(fix)
            })
    }
}

/// A survey with its primary determined.
#[derive(Debug)]
pub(crate) struct View<'a> {
    pub(crate) survey: &'a Survey<'a>,
    pub(crate) primary: Option<SiteName>,
}

impl View<'_> {
    pub(crate) fn is_primary(&self, site: &SiteName) -> bool {
        self.primary.as_ref() == Some(site)
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.survey.group.spec.write_lease.enabled
    }

    /// A need with a `fix` that is right only if the primary is known. Otherwise that comes first.
    pub(crate) fn manual_given_primary(&self, finding: Finding, fix: String) -> Need {
        let first = self.survey.primary().err().and_then(|unknown| unknown.fix);
        Need::manual(finding.with_fix(first.unwrap_or(fix)))
    }

    /// A need that `prepare` fixes with these steps.
    pub(crate) fn automatic(&self, finding: Finding, steps: Vec<Step>) -> Need {
        let fix = plugin!(self.survey.group.key, "prepare");
        Need {
            finding: finding.with_fix(fix),
            steps,
        }
    }

    /// The primary, if it is writable and this server replicates from it.
    pub(crate) fn writable_source(&self, server: &Server) -> Option<&SiteName> {
        let primary = self.primary.as_ref()?;
        let source = self.survey.servers.get(primary).filter(|source| !source.is_fenced())?;
        let (uuid, mut channels) = (source.variable("server_uuid"), server.settings.channels.iter());
        channels
            .any(|channel| channel.runs && channel.source_uuid == uuid)
            .then_some(primary)
    }

    /// A need whose statements write to a server's tables. If that is not possible now, the finding says what to do
    /// first.
    ///
    /// A read-only server is made writable for administrators only, under the lock that a sidecar would hold, so that
    /// neither the guard nor an application can interfere. That is impossible while a sidecar is running; accounts are
    /// then created through replication.
    pub(crate) fn needs_table_write(
        &self,
        finding: Finding,
        site: &SiteName,
        stage: Stage,
        statements: Vec<Sql>,
        how: Propagation,
    ) -> Need {
        let Some(server) = self.survey.servers.get(site) else {
            return Need::manual(finding);
        };
        let step = |site: &SiteName, act| {
            vec![Step {
                stage,
                site: site.clone(),
                act,
            }]
        };
        if self.is_primary(site) && !server.is_fenced() {
            return self.automatic(finding, step(site, Action::Run(statements)));
        }
        if !server.has_sidecar {
            return self.automatic(finding, step(site, Action::RunUnfenced(statements)));
        }
        match self
            .writable_source(server)
            .filter(|_| how == Propagation::ByReplication)
        {
            Some(primary) => self.automatic(finding, step(primary, Action::RunLogged(statements))),
            None => self.manual_given_primary(
                finding,
                format!(
                    "stop the sidecar of {site}, which keeps its server read-only; run {}; then start the sidecar",
                    plugin!(self.survey.group.key, "prepare")
                ),
            ),
        }
    }
}

/// Whether a statement that runs on the primary has the same effect on its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Propagation {
    /// The statement takes effect through replication.
    ByReplication,
    /// The statement must run on each server.
    Never,
}
