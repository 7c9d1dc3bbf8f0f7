//! `hold`, `unhold`, `revoke-hold` and `stability`: deployment holds, which delay planned failovers, updates and restores.
//!
//! ```text
//! hold ─► read: stable? ─► write the Lease ─► read again: a run in flight? ─► delete the Lease, or done
//! ```
//!
//! The second read makes this safe. A run records its admission before it lists the Leases, so if a hold and a run
//! race, at least one sees the other.

use anyhow::{Context, bail};
use bloodraven_crd::{HoldError, HoldRequest, read_hold};
use bloodraven_group::ownership::hold::{
    REVOKED_PREFIX, Unstable, check_stability, describe_revocation, is_revoked, owner_of,
};
use bloodraven_types::enums::UnstableReason;
use bloodraven_types::group::FAILOVER_READY_CONDITION;
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{ConfigDuration, Group, Timestamp, plugin};
use clap::Args;
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::{Value, json};

use crate::clock;
use crate::cluster::api::ApiServer;
use crate::cluster::leases::LeaseWriteOutcome;
use crate::cluster::liveness::{Leases, Liveness};
use crate::cluster::update::{Attempt, retry_conflicts};
use crate::output::exit::{self, report_error};
use crate::output::format::Output;
use crate::output::render::columns::fields;
use crate::output::verdict::{Level, Verdict, verdict};
use crate::values::{parse_config_duration, parse_group};

/// `hold`.
#[derive(Debug, Args)]
pub(crate) struct Hold {
    #[command(flatten)]
    pub(crate) name: HoldName,
    /// Time after which the hold expires unless it is renewed, 5s to 2m.
    #[arg(long, value_parser = parse_config_duration, default_value = "60s", value_name = "DURATION")]
    pub(crate) ttl: ConfigDuration,
    /// Fail if the hold has expired, instead of acquiring it again.
    #[arg(long)]
    pub(crate) renew: bool,
}

/// `revoke-hold`.
#[derive(Debug, Args)]
pub(crate) struct RevokeHold {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Operation of the hold, as `stability` lists it.
    #[arg(long)]
    pub(crate) operation: String,
    /// Instance of the hold.
    #[arg(long)]
    pub(crate) instance: String,
}

/// Identifies a deployment hold.
#[derive(Debug, Args)]
pub(crate) struct HoldName {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the operation, such as deploy.
    #[arg(long)]
    pub(crate) operation: String,
    /// Subject of the operation, such as the name of a release.
    #[arg(long)]
    pub(crate) instance: String,
    /// Owner of the hold. Only the same owner can renew or release it.
    #[arg(long, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
}

/// `stability`.
#[derive(Debug, Args)]
pub(crate) struct Stability {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
    /// Also fail unless the group would fail over promptly if its primary died now.
    #[arg(long)]
    pub(crate) strict: bool,
}

/// The result of a hold request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HoldResult {
    /// The hold was acquired or renewed.
    Held {
        /// Whether the hold already existed.
        renewed: bool,
    },
    /// The hold was refused for this reason.
    Refused(String),
}

/// Acquires a hold, or renews it if the owner already has it.
pub(crate) async fn hold(server: &ApiServer, options: &Hold) -> anyhow::Result<u8> {
    let request = request(&options.name, options.ttl);
    let group = server.group(&options.name.group).await?;
    if let Err(problem) = request.lease(&group, clock::now()) {
        return Ok(report_error(exit::USAGE, &usage_message(&problem)));
    }
    if request.holder.starts_with(REVOKED_PREFIX) {
        return Ok(report_error(
            exit::USAGE,
            &format!("--owner must not start with {REVOKED_PREFIX}, which marks a revoked hold"),
        ));
    }
    match acquire_hold(server, &options.name.group, &request, options.renew).await? {
        HoldResult::Held { renewed } => {
            println!("{}", hold_message(&group, &request, renewed));
            Ok(exit::SUCCESS)
        }
        HoldResult::Refused(problem) => Ok(report_error(exit::NOT_STARTED, &format!("not held: {problem}"))),
    }
}

/// Releases the owner's hold.
pub(crate) async fn unhold(server: &ApiServer, options: &HoldName) -> anyhow::Result<u8> {
    let request = request(
        options,
        ConfigDuration::new(bloodraven_types::hold::HOLD_DURATION_BOUNDS.1),
    );
    let group = server.group(&options.group).await?;
    let name = match request.name(&group.key) {
        Ok(name) => name,
        Err(problem) => return Ok(report_error(exit::USAGE, &usage_message(&problem))),
    };
    match release_hold(server, &request, &name).await? {
        None => {
            println!(
                "no longer holding {} for operation \"{}\" on instance \"{}\"",
                group.key, request.operation, request.instance
            );
            Ok(exit::SUCCESS)
        }
        Some(problem) => Ok(report_error(exit::NOT_STARTED, &format!("not released: {problem}"))),
    }
}

/// Revokes a hold. Deleting its Lease would not do, because the owner's next renewal would create another one.
pub(crate) async fn revoke(server: &ApiServer, options: &RevokeHold) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let is_named = |hold: &DeploymentHold| hold.operation == options.operation && hold.instance == options.instance;
    retry_conflicts(async || {
        let Some(hold) = server.holds(&group).await?.into_iter().find(is_named) else {
            let problem = format!(
                "not revoked: no such hold is in effect; see: {}",
                plugin!(group.key, "stability")
            );
            return Ok(Attempt::Done(report_error(exit::NOT_STARTED, &problem)));
        };
        let Some(mut lease) = server.lease(&hold.name).await? else {
            return Ok(Attempt::Conflict);
        };
        lease.metadata.resource_version = Some(hold.resource_version.to_string());
        lease.spec.get_or_insert_default().holder_identity = Some(format!("{REVOKED_PREFIX}{}", hold.holder));
        if server.replace_lease(&lease).await? != LeaseWriteOutcome::Conflict {
            println!(
                "revoked the hold of {} on {}; its deployment may continue until its next renewal, within {}",
                hold.holder, group.key, hold.duration
            );
            return Ok(Attempt::Done(exit::SUCCESS));
        }
        Ok(Attempt::Conflict)
    })
    .await
}

/// Prints whether a deployment may start, and the group's holds.
pub(crate) async fn show_stability(server: &ApiServer, options: &Stability) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let holds = server.holds(&group).await?;
    let mut report = StabilityReport::new(
        &group,
        &Leases::read(server).await.liveness(&group),
        &holds,
        clock::now(),
    );
    if options.strict {
        report.require_failover_readiness();
    }
    let code = if report.unstable.is_some() {
        exit::NOT_STARTED
    } else {
        exit::SUCCESS
    };
    match options.output {
        Output::Table | Output::Wide => println!("{}", report.text().trim_end()),
        Output::Json | Output::Yaml => {
            crate::output::terminal::print_document(&options.output.serialize(&report.value())?)
        }
    }
    Ok(code)
}

/// Acquires or renews the hold, retrying on conflicts.
async fn acquire_hold(
    server: &ApiServer,
    name: &str,
    request: &HoldRequest,
    must_exist: bool,
) -> anyhow::Result<HoldResult> {
    server
        .update_group(name, async |group| {
            if let Err(unstable) = check_stability(&group, clock::now()) {
                return Ok(Attempt::Done(HoldResult::Refused(unstable.to_string())));
            }
            let lease_name = request.name(&group.key)?;
            let (wanted, renewed) = match server.lease(&lease_name).await? {
                None if must_exist => {
                    return Ok(Attempt::Done(HoldResult::Refused(
                        "the hold has expired or was released, so a failover may have happened".to_owned(),
                    )));
                }
                None => (request.lease(&group, clock::now())?, false),
                // The former owner's renewals fail as well while another one has the hold.
                Some(found) if !must_exist && is_revoked_for_other(&found, request, &group) => {
                    server.delete_lease(&found).await?;
                    return Ok(Attempt::Conflict);
                }
                Some(found) => match check_renewable(&found, request, &group) {
                    Ok(()) => (request.renewed(found, clock::now()), true),
                    Err(problem) => return Ok(Attempt::Done(HoldResult::Refused(problem.to_string()))),
                },
            };
            let written = if renewed {
                server.replace_lease(&wanted).await?
            } else {
                server.create_lease(&wanted).await?
            };
            let LeaseWriteOutcome::Done(lease) = written else {
                return Ok(Attempt::Conflict);
            };
            // A run that was admitted in the meantime may have listed the holds before this one existed.
            let after = server.group(name).await?;
            if let Err(unstable) = check_stability(&after, clock::now()) {
                // A renewed hold has existed throughout, and must stay so that a failover can revoke it.
                if !renewed {
                    server.delete_lease(&lease).await?;
                }
                return Ok(Attempt::Done(HoldResult::Refused(unstable.to_string())));
            }
            Ok(Attempt::Done(HoldResult::Held { renewed }))
        })
        .await
}

/// Releases the hold if the requester owns it. Otherwise returns the reason why it was not released.
pub(crate) async fn release_hold(
    server: &ApiServer,
    request: &HoldRequest,
    name: &str,
) -> anyhow::Result<Option<String>> {
    retry_conflicts(async || {
        let Some(found) = server.lease(name).await? else {
            return Ok(Attempt::Done(Some(
                "no such hold (it was released or has expired)".to_owned(),
            )));
        };
        let hold = read_hold(&found).with_context(|| format!("Lease {name} is not a deployment hold"))?;
        if owner_of(&hold) != request.holder {
            return Ok(Attempt::Done(Some(held_by_other_message(&hold))));
        }
        if server.delete_lease(&found).await? {
            return Ok(Attempt::Done(None));
        }
        Ok(Attempt::Conflict)
    })
    .await
}

/// Checks that the requester may renew the existing Lease.
pub(crate) fn check_renewable(found: &Lease, request: &HoldRequest, group: &Group) -> anyhow::Result<()> {
    let Some(hold) = read_hold(found) else {
        let name = found.metadata.name.clone().unwrap_or_default();
        bail!("Lease {name} exists but is not a deployment hold");
    };
    if owner_of(&hold) != request.holder {
        bail!(held_by_other_message(&hold));
    }
    if !hold.is_about(&group.key, &group.uid) {
        bail!(
            "Lease {} belongs to an earlier group with the same name; delete it",
            hold.name
        );
    }
    if let Some(cause) = describe_revocation(&hold, group) {
        bail!(
            "the hold is revoked: {cause}; stop the deployment and check the group. To hold it again, first run unhold"
        );
    }
    Ok(())
}

fn is_revoked_for_other(found: &Lease, request: &HoldRequest, group: &Group) -> bool {
    read_hold(found).is_some_and(|hold| owner_of(&hold) != request.holder && is_revoked(&hold, group))
}

fn held_by_other_message(hold: &DeploymentHold) -> String {
    let since = hold
        .since
        .map_or_else(|| "an unknown time".to_owned(), |since| since.to_string());
    format!(
        "operation \"{}\" on instance \"{}\" is held by {} since {since}",
        hold.operation,
        hold.instance,
        owner_of(hold)
    )
}

pub(crate) fn request(name: &HoldName, ttl: ConfigDuration) -> HoldRequest {
    HoldRequest {
        operation: name.operation.clone(),
        instance: name.instance.clone(),
        holder: name.owner.clone(),
        duration: ttl,
    }
}

/// Formats a request error in terms of the command-line flags.
pub(crate) fn usage_message(problem: &HoldError) -> String {
    match problem {
        HoldError::LongName { .. } => problem.to_string(),
        HoldError::NoLabel { .. } | HoldError::Duration { .. } | HoldError::NoHolder => format!("--{problem}"),
    }
}

/// The message for a hold that was acquired or renewed.
pub(crate) fn hold_message(group: &Group, request: &HoldRequest, renewed: bool) -> String {
    let verb = if renewed { "renewed the hold of" } else { "holding" };
    format!(
        "{verb} {} for operation \"{}\" on instance \"{}\" as {} (topology generation {}); the hold expires in {} \
         unless it is renewed",
        group.key,
        request.operation,
        request.instance,
        request.holder,
        group.status.topology_generation,
        request.duration
    )
}

/// Whether a deployment may start, and why not.
pub(crate) struct StabilityReport<'a> {
    group: &'a Group,
    holds: &'a [DeploymentHold],
    verdict: Verdict,
    /// The reason and its description.
    unstable: Option<(&'static str, String)>,
}

impl<'a> StabilityReport<'a> {
    pub(crate) fn new(group: &'a Group, liveness: &Liveness, holds: &'a [DeploymentHold], now: Timestamp) -> Self {
        let verdict = verdict(group, liveness, now);
        // The status alone still shows a settled primary after the controllers have died with it.
        let critical = (verdict.health.level == Level::Critical).then(|| Unstable {
            reason: UnstableReason::AuthorityUnsettled,
            detail: verdict.health.detail.clone(),
        });
        let unstable = check_stability(group, now).err().or(critical);
        let unstable = unstable.map(|unstable| (unstable.reason.as_str(), unstable.detail));
        Self {
            group,
            holds,
            verdict,
            unstable,
        }
    }

    /// Makes the group count as unstable unless it is known to survive the loss of its primary.
    pub(crate) fn require_failover_readiness(&mut self) {
        let evaluated = self
            .group
            .condition(FAILOVER_READY_CONDITION)
            .and_then(|condition| condition.observed_generation);
        let obstacle = if self.verdict.failover.level != Level::Healthy {
            self.verdict.failover.detail.clone()
        } else if evaluated.is_some_and(|generation| generation != self.group.generation) {
            "the controllers have not evaluated the current spec yet".to_owned()
        } else {
            return;
        };
        self.unstable.get_or_insert(("FailoverNotReady", obstacle));
    }

    pub(crate) fn text(&self) -> String {
        let Self { group, verdict, .. } = self;
        let mut text = match &self.unstable {
            None => format!(
                "{} is stable (topology generation {})\n",
                group.key, group.status.topology_generation
            ),
            Some((reason, detail)) => format!("{} is unstable ({reason}): {detail}\n", group.key),
        };
        text.push_str(&fields(
            0,
            [
                ("Status", verdict.health.to_string()),
                ("Failover", verdict.failover.to_string()),
            ],
        ));
        for hold in self.holds {
            text.push_str(&format!(
                "held for operation \"{}\" on instance \"{}\" by {} for {} after each renewal\n",
                hold.operation, hold.instance, hold.holder, hold.duration
            ));
        }
        text
    }

    /// The machine-readable form (PF-OBS-07).
    pub(crate) fn value(&self) -> Value {
        let holds = self.holds.iter().map(|hold| {
            json!({
                "operation": hold.operation,
                "instance": hold.instance,
                "holder": hold.holder,
                "ttl": hold.duration,
                "topologyGeneration": hold.topology_generation,
            })
        });
        let mut value = json!({
            "stable": self.unstable.is_none(),
            "activeSite": self.group.status.active_site,
            "topologyGeneration": self.group.status.topology_generation,
            "holds": holds.collect::<Vec<_>>(),
            "verdict": self.verdict,
        });
        if let (Some(fields), Some((reason, detail))) = (value.as_object_mut(), &self.unstable) {
            fields.insert("unstableReason".to_owned(), json!(reason));
            fields.insert("message".to_owned(), json!(detail));
        }
        value
    }
}
