//! `claim` and `release`: the group's single claim, for operations other than a planned failover.
//!
//! ```text
//! claim ─► read ─► check for holds ─► conditional write ─► check again ─► release if a hold appeared
//! ```
//!
//! The write is conditional on the version that was checked, so two concurrent callers cannot both get the claim. An
//! ordered update and an in-place restore check for deployment holds before and after the write, so if a claim and a
//! hold race, at least one sees the other.

use bloodraven_failover::ownership::claimant::{self, AcquiredClaim, ClaimRefusal, Claimant};
use bloodraven_failover::ownership::forgotten;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{ConfigDuration, Group, SiteName, plugin};
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::{Claim, Kind, Release};
use crate::clock;
use crate::exit::{self, report_error};

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const MAX_ATTEMPTS: u32 = 10;
/// Leaves time to repeat a renewal that fails.
const RENEWALS_PER_TTL: u32 = 5;

/// Acquires the claim, or renews it if the owner already holds it.
pub(crate) async fn claim(server: &Server, options: &Claim) -> anyhow::Result<u8> {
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

/// Acquires or renews the claim. Returns the group as it was before the write, or the reason for the refusal.
pub(crate) async fn acquire(
    server: &Server,
    name: &str,
    kind: Kind,
    claimant: &Claimant,
) -> anyhow::Result<Result<(Group, AcquiredClaim), ClaimRefusal>> {
    for _ in 0..MAX_ATTEMPTS {
        let mut group = server.group(name).await?;
        group.holds = server.active_holds(&group).await?;
        let taken = match claimant::take(&group, claimant, clock::now()) {
            Ok(taken) => taken,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let claim = taken.status.claim.clone().unwrap_or_default();
        if server.write_claim(&group, &claim).await? == WriteOutcome::Conflict {
            continue;
        }
        if claimant.kind.honours_holds() && !taken.renewed {
            group.holds = server.active_holds(&group).await?;
            if let Some(holding) = bloodraven_failover::ownership::hold::summarize_holds(&group) {
                release_if_held(server, name, kind, claimant).await?;
                return Ok(Err(ClaimRefusal::Deployment {
                    kind: claimant.kind,
                    detail: holding.detail,
                }));
            }
        }
        return Ok(Ok((group, taken)));
    }
    anyhow::bail!("not claimed: {CONFLICT_MESSAGE}")
}

/// Renews the claim, and returns the group as it was before the write. `None` if the claimant has lost the claim.
pub(crate) async fn renew(server: &Server, name: &str, claimant: &Claimant) -> anyhow::Result<Option<Group>> {
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(name).await?;
        let Some(taken) = claimant::take(&group, claimant, clock::now())
            .ok()
            .filter(|taken| taken.renewed)
        else {
            return Ok(None);
        };
        if server
            .write_claim(&group, &taken.status.claim.unwrap_or_default())
            .await?
            == WriteOutcome::Done
        {
            return Ok(Some(group));
        }
    }
    anyhow::bail!("the claim was not renewed: {CONFLICT_MESSAGE}")
}

/// Runs `work` under a claim that has just been acquired or renewed, and keeps renewing it. `work` is dropped as soon as the
/// claim may have expired, because a failover could then change the same servers.
pub(crate) async fn while_renewing<T>(
    server: &Server,
    name: &str,
    claimant: &Claimant,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let Some(ttl) = claimant.ttl.map(ConfigDuration::get) else {
        return work.await;
    };
    let interval = ttl / RENEWALS_PER_TTL;
    let renewals = async {
        // The first write was sent a moment ago.
        let mut deadline = Instant::now() + (ttl - interval);
        loop {
            sleep(interval).await;
            let sent = Instant::now();
            match timeout_at(deadline, renew(server, name, claimant)).await {
                Ok(Ok(Some(_))) => deadline = sent + ttl,
                Ok(Ok(None)) => return anyhow::anyhow!("the group's claim has expired or was released"),
                Ok(Err(_)) if Instant::now() + interval < deadline => {}
                Ok(Err(error)) => return error.context("cannot renew the group's claim"),
                Err(_) => return anyhow::anyhow!("the group's claim could not be renewed within {ttl:?}"),
            }
        }
    };
    tokio::select! {
        // A process that was suspended must notice its lost claim before it sends another statement.
        biased;
        lost = renewals => Err(lost),
        done = work => done,
    }
}

/// Releases the claim if the owner holds it.
pub(crate) async fn release(server: &Server, options: &Release) -> anyhow::Result<u8> {
    let kind = options.kind.to_claim_kind();
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&options.group).await?;
        if bloodraven_failover::restore::is_replacing_data(&group) && !options.force {
            let problem = "not released: a restore is replacing the sites' data, so a failover could promote a site with \
                           the wrong data; wait for it, or run `restore --cancel` or `restore --replace`. To repair the \
                           sites manually, stop the archiver and its Job, and pass --force";
            return Ok(report_error(exit::NOT_STARTED, problem));
        }
        let status = match claimant::release(&group, kind, &options.owner) {
            Ok(status) => status,
            Err(problem) => return Ok(report_error(exit::NOT_STARTED, &format!("not released: {problem}"))),
        };
        let claim = status.claim.unwrap_or_default();
        if server.write_claim(&group, &claim).await? == WriteOutcome::Done {
            println!("released the claim of {} for {kind} (epoch {})", group.key, claim.epoch);
            return Ok(exit::SUCCESS);
        }
    }
    Ok(report_error(
        exit::UNAVAILABLE,
        &format!("not released: {CONFLICT_MESSAGE}"),
    ))
}

/// Releases the claim, if the claimant still has it.
pub(crate) async fn release_if_held(
    server: &Server,
    name: &str,
    kind: Kind,
    claimant: &Claimant,
) -> anyhow::Result<()> {
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(name).await?;
        let Ok(status) = claimant::release(&group, claimant.kind, &claimant.owner) else {
            return Ok(());
        };
        if server.write_claim(&group, &status.claim.unwrap_or_default()).await? == WriteOutcome::Done {
            return Ok(());
        }
    }
    let (kind, owner) = (kind.as_argument(), &claimant.owner);
    anyhow::bail!(
        "every update conflicted; release the claim manually: {}",
        plugin!(server.key(name), "release", "--kind", kind, "--owner", owner)
    )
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

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use axum::http::{Method, StatusCode};
    use serde_json::{Value, json};

    use super::*;
    use crate::api_server::error_response;
    use crate::fixture::Fixture;

    /// Runs ten minutes of work under a claim of 15 s, against an API server that applies `fault` before each request and
    /// fails the request if that returns true. Returns how long the work ran, and the longest time without a renewal.
    async fn run_work(fault: fn(u64, &mut Value) -> bool) -> (u64, u64) {
        let claim = json!({ "epoch": 1, "kind": "Bootstrap", "holder": "prepare", "ttl": "15s" });
        let stored = Arc::new(Mutex::new((Fixture::healthy().status("claim", claim).value(), vec![0])));
        let (shared, start) = (Arc::clone(&stored), Instant::now());
        let respond = move |method: Method| {
            let (group, renewals) = &mut *shared.lock().unwrap();
            let second = start.elapsed().as_secs();
            std::future::ready(if fault(second, group) {
                (StatusCode::FORBIDDEN, error_response(403).to_string())
            } else {
                renewals.extend((method == Method::PATCH).then_some(second));
                (StatusCode::OK, group.to_string())
            })
        };
        let router: axum::Router = axum::Router::new().fallback(respond);
        let server = Server::new(kube::Client::new(router, "default"), "default".to_owned());
        let claimant = Claimant {
            kind: ClaimKind::Bootstrap,
            owner: "prepare".to_owned(),
            site: None,
            ttl: Some(ConfigDuration::seconds(15)),
        };
        let work = async {
            sleep(Duration::from_secs(600)).await;
            Ok(())
        };
        let done = while_renewing(&server, "orders", &claimant, work).await;
        let (end, mut renewals) = (start.elapsed().as_secs(), stored.lock().unwrap().1.clone());
        assert_eq!(done.is_ok(), end == 600);
        renewals.push(end);
        (end, renewals.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap())
    }

    /// Long work keeps its short claim, even if some renewals fail.
    #[tokio::test(start_paused = true)]
    async fn work_keeps_its_claim() {
        assert_eq!(run_work(|_, _| false).await, (600, 3));
        assert_eq!(run_work(|second, _| (100..108).contains(&second)).await, (600, 9));
    }

    /// Work stops before its claim can expire, and as soon as a renewal finds another holder.
    #[tokio::test(start_paused = true)]
    async fn work_stops_without_its_claim() {
        assert_eq!(run_work(|second, _| second >= 100).await, (111, 12));
        let take_over = |second, group: &mut Value| {
            if second >= 100 {
                group["status"]["claim"] = json!({ "epoch": 2, "kind": "Emergency", "holder": "run" });
            }
            false
        };
        assert_eq!(run_work(take_over).await, (102, 3));
    }
}
