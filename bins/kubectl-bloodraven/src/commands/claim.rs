//! `claim` and `release`: the group's single claim, for operations other than a planned failover.

use std::time::Duration;

use bloodraven_group::claimant::{self, ClaimRefusal, Claimant, forgotten};
use bloodraven_group::view::work;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{ConfigDuration, Group, SiteName, plugin};
use clap::Args;

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::update::Attempt;
use crate::operations::claim::acquire;
use crate::output::exit::{self, report_error};
use crate::values::{Kind, parse_duration, parse_group};

/// `claim`.
#[derive(Debug, Args)]
pub(crate) struct Claim {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Purpose of the claim.
    #[arg(long, value_enum)]
    pub(crate) kind: Kind,
    /// Owner of the claim. Only the same owner can renew or release it.
    #[arg(long, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
    /// Site whose keyring is rotated (keyring-rotation only).
    #[arg(long)]
    pub(crate) site: Option<String>,
    /// Time after which the claim expires unless it is renewed. Default: no expiry while the group has a writer.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) ttl: Option<Duration>,
}

/// `release`.
#[derive(Debug, Args)]
pub(crate) struct Release {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Purpose for which the claim was acquired.
    #[arg(long, value_enum)]
    pub(crate) kind: Kind,
    /// Owner of the claim.
    #[arg(long, allow_hyphen_values = true, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
    /// Release even the claim of an unfinished `restore`, which may leave the sites with different data.
    #[arg(long)]
    pub(crate) force: bool,
}

/// Acquires the claim, or renews it if the owner already holds it.
pub(crate) async fn claim(server: &ApiServer, options: &Claim) -> anyhow::Result<u8> {
    let claimant = Claimant {
        kind: options.kind.to_claim_kind(),
        owner: options.owner.clone(),
        site: options.site.as_deref().map(SiteName::new),
        ttl: options.ttl.map(ConfigDuration::new),
    };
    if let Some(problem) = usage_error(&claimant) {
        return Ok(report_error(exit::USAGE, &problem));
    }
    match acquire(server, &options.group, options.kind, &claimant).await? {
        Ok((group, taken)) => {
            let claim = taken.status.claim.unwrap_or_default();
            println!("{}", claim_message(&group, &claim, taken.renewed, options));
            Ok(exit::SUCCESS)
        }
        Err(problem @ ClaimRefusal::UnknownSite { .. }) => Ok(report_error(exit::USAGE, &problem.to_string())),
        Err(problem) => Ok(report_error(exit::NOT_STARTED, &format!("not claimed: {problem}"))),
    }
}

/// Releases the claim if the owner holds it.
pub(crate) async fn release(server: &ApiServer, options: &Release) -> anyhow::Result<u8> {
    let kind = options.kind.to_claim_kind();
    server.update_group(&options.group, async |group| {
        if work::is_replacing_data(&group) && !options.force {
            let problem = "not released: a restore is replacing the sites' data, so a failover could promote a site with \
                           the wrong data; wait for it, or run `restore --cancel` or `restore --replace`. To repair the \
                           sites manually, stop the archiver and its Job, and pass --force";
            return Ok(Attempt::Done(report_error(exit::NOT_STARTED, problem)));
        }
        let status = match claimant::release(&group, kind, &options.owner) {
            Ok(status) => status,
            Err(problem) => return Ok(Attempt::Done(report_error(exit::NOT_STARTED, &format!("not released: {problem}")))),
        };
        let claim = status.claim.unwrap_or_default();
        if server.write_claim(&group, &claim).await? == WriteOutcome::Done {
            println!("released the claim of {} for {kind} (epoch {})", group.key, claim.epoch);
            return Ok(Attempt::Done(exit::SUCCESS));
        }
        Ok(Attempt::Conflict)
    }).await
}

/// Returns an error message for options that are invalid regardless of the group.
fn usage_error(claimant: &Claimant) -> Option<String> {
    if claimant.owner.is_empty() {
        return Some("--owner must not be empty".to_owned());
    }
    if claimant.site.is_some() && claimant.kind != ClaimKind::KeyringRotation {
        return Some(format!(
            "--site is only valid for keyring-rotation; {} applies to the whole group",
            claimant.kind
        ));
    }
    None
}

/// The message for a claim that was acquired or renewed.
pub(crate) fn claim_message(group: &Group, claim: &ClaimStatus, renewed: bool, options: &Claim) -> String {
    let kind = claim.kind.map_or("no purpose", ClaimKind::as_str);
    let (key, owner, epoch) = (&group.key, &options.owner, claim.epoch);
    let mut lapse = match claim.ttl {
        Some(ttl) => format!("it expires {ttl} after its last renewal"),
        None => "it is held until it is released".to_owned(),
    };
    if let Some(limit) = forgotten::outage_limit(claim).filter(|limit| Some(*limit) != claim.ttl) {
        lapse.push_str(&format!(
            " (at most {limit} without a renewal if the group has no writer)"
        ));
    }
    if renewed {
        return format!(
            "renewed the claim of {key} for {kind} as {owner} (epoch {epoch}, renewal {}); {lapse}",
            claim.renewals
        );
    }
    format!(
        "claimed {key} for {kind} as {owner} (epoch {epoch}); {lapse}: {}",
        plugin!(
            group.key,
            "release",
            "--kind",
            options.kind.as_argument(),
            "--owner",
            owner
        )
    )
}
