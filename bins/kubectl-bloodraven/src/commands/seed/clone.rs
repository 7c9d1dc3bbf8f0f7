//! Seeding the head with a clone of the source.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_mysql_admin::query;
use bloodraven_reconcile::standby::series;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::sql::quoted;
use bloodraven_types::tls::TlsMode;
use secrecy::ExposeSecret as _;
use tokio::time::sleep;

use super::{POLL_INTERVAL, Seeding, Site};
use crate::output::progress::{print_progress, report_during};
use crate::servers::source::Source;

/// How long the head may take to restart after the last progress of its clone, which continues if its connection is lost.
const RESTART_TIMEOUT: Duration = Duration::from_secs(1800);
/// `ER_RESTART_SERVER_FAILED`: the clone is complete, and the server leaves its restart to Kubernetes.
const RESTART_FAILED: u16 = 3707;
/// `ER_ACCESS_DENIED_ERROR`.
const ACCESS_DENIED: u16 = 1045;

/// Refuses what would make a clone fail only after the head has given up its data.
pub(super) async fn check(source: &mut Administrator, head: &mut Administrator) -> anyhow::Result<()> {
    const PLUGINS: &str = "SELECT plugin_name FROM information_schema.plugins WHERE plugin_status = 'ACTIVE'";
    let advice = "use --method dump";
    let (theirs, ours) = (
        query::row(source, "SELECT VERSION()").await?,
        query::row(head, "SELECT VERSION()").await?,
    );
    let (theirs, ours) = (theirs.only(), ours.only());
    ensure!(
        series(theirs) == series(ours),
        "MySQL {ours} cannot clone {theirs}; {advice}"
    );
    let may_clone = query::grants(source).await?.has_global("BACKUP_ADMIN");
    ensure!(
        may_clone,
        "the source's account lacks BACKUP_ADMIN; grant it, or {advice}"
    );
    let (needed, loaded) = (
        query::values(source, PLUGINS).await?,
        query::values(head, PLUGINS).await?,
    );
    ensure!(
        needed.iter().any(|name| name == "clone"),
        "the source lacks the clone plugin; install it, or {advice}"
    );
    match needed.iter().find(|name| !loaded.contains(name)) {
        Some(name) => bail!("the head lacks the source's plugin {name}; load it, or {advice}"),
        None => Ok(()),
    }
}

impl Seeding<'_> {
    /// Returns a session with the restarted head.
    pub(super) async fn clone_source(&self, source: &Source, mut head: Site) -> anyhow::Result<Site> {
        let (spec, login) = (&source.spec, &source.options);
        let authority = spec.tls.authority();
        let clone = format!(
            "SET SESSION lock_wait_timeout = 60; SET GLOBAL clone_valid_donor_list = {}, GLOBAL clone_ssl_ca = {}; \
             CLONE INSTANCE FROM {}@{}:{} IDENTIFIED BY {} REQUIRE {}SSL",
            quoted(&spec.address()),
            quoted(authority.unwrap_or_default()),
            quoted(&login.user),
            quoted(&spec.host),
            spec.port,
            quoted(login.password.current().expose_secret()),
            if login.tls.mode == TlsMode::Disabled { "NO " } else { "" }
        );
        let report = async || {
            // The head does not respond while it restarts.
            if let Ok(mut site) = self.connect(self.head).await
                && let Ok(completion) = query::clone_progress(&mut site.session).await
            {
                print_progress(self.start, &format!("cloning: {}", completion.describe_bytes()));
            }
        };
        match report_during(head.session.query(&clone), report).await {
            Err(AdministratorError::Refused { code, detail }) if code != RESTART_FAILED => {
                bail!("the clone failed with error {code}: {detail}")
            }
            Ok(_) | Err(_) => drop(head),
        }
        print_progress(self.start, &format!("waiting for \"{}\" to restart", self.head.name));
        let (mut end, mut copied) = (Instant::now() + RESTART_TIMEOUT, 0);
        let state = format!(
            "SELECT IS_USED_LOCK('bloodraven.clone') IS NULL AND NOT @@GLOBAL.offline_mode AS is_over, GTID_SUBSET('{GIVEN_UP}:1', @@GLOBAL.gtid_executed) AS is_empty, (SELECT MAX(state) FROM performance_schema.clone_status) AS state"
        );
        loop {
            sleep(POLL_INTERVAL).await;
            let seen = async {
                let mut site = self.connect(self.head).await?;
                anyhow::Ok((query::row(&mut site.session, &state).await?, site))
            };
            match seen.await {
                Ok((seen, site)) if seen.text("is_over") == "1" => {
                    ensure!(
                        seen.text("is_empty") == "0" && seen.text("state") == "Completed",
                        "the clone has not completed; see the head's error log"
                    );
                    return Ok(site);
                }
                Err(error)
                    if matches!(
                        error.downcast_ref(),
                        Some(AdministratorError::Refused {
                            code: ACCESS_DENIED,
                            ..
                        })
                    ) =>
                {
                    return Err(error
                        .context("the head now has the source's accounts, and this administrator is not among them"));
                }
                Ok((_, mut site)) => {
                    if let Ok(completion) = query::clone_progress(&mut site.session).await
                        && std::mem::replace(&mut copied, completion.done) != completion.done
                    {
                        end = Instant::now() + RESTART_TIMEOUT;
                    }
                }
                Err(_) => {}
            }
            ensure!(Instant::now() < end, "the head has not restarted after its clone");
        }
    }
}
