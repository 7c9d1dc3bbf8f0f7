//! Acquires, renews and releases the group's single claim.
//!
//! ```text
//! claim ─► read ─► check for holds ─► conditional write ─► check again ─► release if a hold appeared
//! ```
//!
//! The write is conditional on the version that was checked, so two concurrent callers cannot both get the claim. An
//! ordered update and an in-place restore check for deployment holds before and after the write, so if a claim and a
//! hold race, at least one sees the other.

use anyhow::Context as _;
use bloodraven_group::claimant::{self, AcquiredClaim, ClaimRefusal, Claimant};
use bloodraven_group::ownership::hold;
use bloodraven_types::{ConfigDuration, Group, plugin};
use tokio::time::{Instant, sleep, timeout_at};

use crate::clock;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::update::Attempt;
use crate::values::Kind;

/// Leaves time to repeat a renewal that fails.
const RENEWALS_PER_TTL: u32 = 5;

/// Acquires or renews the claim. Returns the group as it was before the write, or the reason for the refusal.
pub(crate) async fn acquire(
    server: &ApiServer,
    name: &str,
    kind: Kind,
    claimant: &Claimant,
) -> anyhow::Result<Result<(Group, AcquiredClaim), ClaimRefusal>> {
    server
        .update_group(name, async |mut group| {
            group.holds = server.active_holds(&group).await?;
            let taken = match claimant::take(&group, claimant, clock::now()) {
                Ok(taken) => taken,
                Err(refusal) => return Ok(Attempt::Done(Err(refusal))),
            };
            let claim = taken.status.claim.clone().unwrap_or_default();
            if server.write_claim(&group, &claim).await? == WriteOutcome::Conflict {
                return Ok(Attempt::Conflict);
            }
            if claimant.kind.honours_holds() && !taken.renewed {
                group.holds = server.active_holds(&group).await?;
                if let Some(holding) = hold::summarize_holds(&group) {
                    release_if_held(server, name, kind, claimant).await?;
                    return Ok(Attempt::Done(Err(ClaimRefusal::Deployment {
                        kind: claimant.kind,
                        detail: holding.detail,
                    })));
                }
            }
            Ok(Attempt::Done(Ok((group, taken))))
        })
        .await
}

/// Renews the claim, and returns the group as it was before the write. `None` if the claimant has lost the claim.
pub(crate) async fn renew(server: &ApiServer, name: &str, claimant: &Claimant) -> anyhow::Result<Option<Group>> {
    server
        .update_group(name, async |group| {
            let Some(taken) = claimant::take(&group, claimant, clock::now())
                .ok()
                .filter(|taken| taken.renewed)
            else {
                return Ok(Attempt::Done(None));
            };
            if server
                .write_claim(&group, &taken.status.claim.unwrap_or_default())
                .await?
                == WriteOutcome::Done
            {
                return Ok(Attempt::Done(Some(group)));
            }
            Ok(Attempt::Conflict)
        })
        .await
}

/// Runs `work` under a claim that has just been acquired or renewed, and keeps renewing it. `work` is dropped as soon as the
/// claim may have expired, because a failover could then change the same servers.
pub(crate) async fn while_renewing<T>(
    server: &ApiServer,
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

/// Releases the claim, if the claimant still has it.
pub(crate) async fn release_if_held(
    server: &ApiServer,
    name: &str,
    kind: Kind,
    claimant: &Claimant,
) -> anyhow::Result<()> {
    let released = server.update_group(name, async |group| {
        let Ok(status) = claimant::release(&group, claimant.kind, &claimant.owner) else {
            return Ok(Attempt::Done(()));
        };
        if server.write_claim(&group, &status.claim.unwrap_or_default()).await? == WriteOutcome::Done {
            return Ok(Attempt::Done(()));
        }
        Ok(Attempt::Conflict)
    });
    released.await.with_context(|| {
        let release = plugin!(
            server.key(name),
            "release",
            "--kind",
            kind.as_argument(),
            "--owner",
            &claimant.owner
        );
        format!("the claim may still be held; release it manually: {release}")
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use axum::http::{Method, StatusCode};
    use bloodraven_types::group::ClaimKind;
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::mock::error_response;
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
        let server = ApiServer::new(kube::Client::new(router, "default"), "default".to_owned());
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
