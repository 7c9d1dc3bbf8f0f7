//! Follows groups for the live views, and reports promptly when they may be out of date.
//!
//! A broken watch looks the same as a quiet one. Each watch therefore asks the API server to end it after a few
//! seconds, and one that stays silent for longer counts as lost.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bloodraven_types::GroupKey;
use futures::{StreamExt as _, TryStreamExt as _};
use kube::api::{DynamicObject, ListParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::api::{ApiServer, parse_snapshot, validate_group_name};
use super::failure::explain_api_error;
use super::liveness::Leases;
use super::snapshot::GroupSnapshot;

const WATCH_SECONDS: u32 = 3;
/// Allows a slow API server four seconds beyond the end of the watch.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(7);
/// A thousand groups are about ten megabytes.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Leases are polled, because a Lease that expires sends no event.
const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// `410 Gone`: the API server no longer has the changes since the last version.
const GONE: u16 = 410;

/// Selects the groups to follow.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    pub(crate) all_namespaces: bool,
    pub(crate) group: Option<String>,
}

/// A change of the followed groups, as raw JSON.
pub(crate) enum Change {
    /// All groups, at the start and after each reconnection.
    Listed(Vec<Value>),
    Applied(Value),
    Deleted(Value),
    /// Changes are being missed until the next `Listed`, for this reason.
    Lost(String),
    Leases(Leases),
}

/// The latest version of each group.
#[derive(Default)]
pub(crate) struct Groups {
    /// Each group, or the reason why it cannot be parsed.
    pub(crate) by_key: BTreeMap<GroupKey, Result<GroupSnapshot, String>>,
    /// Why the groups may be out of date.
    pub(crate) problem: Option<String>,
    leases: Leases,
}

impl Groups {
    pub(crate) fn apply(&mut self, change: Change) {
        let parse = |stored| {
            let key = key_of(&stored);
            let mut seen = parse_snapshot(stored).map_err(|error| format!("{error:#}"));
            seen.iter_mut().for_each(|seen| seen.observe(&self.leases));
            (key, seen)
        };
        match change {
            Change::Listed(all) => {
                self.by_key = all.into_iter().map(parse).collect();
                self.problem = None;
            }
            Change::Applied(stored) => self.by_key.extend([parse(stored)]),
            Change::Deleted(stored) => drop(self.by_key.remove(&key_of(&stored))),
            Change::Lost(problem) => self.problem = Some(problem),
            Change::Leases(leases) => {
                self.by_key
                    .values_mut()
                    .flatten()
                    .for_each(|seen| seen.observe(&leases));
                self.leases = leases;
            }
        }
    }
}

fn key_of(stored: &Value) -> GroupKey {
    let text = |pointer| stored.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    GroupKey::new(text("/metadata/namespace"), text("/metadata/name"))
}

/// A position in the stream of changes.
pub(crate) struct Feed {
    api: Api<DynamicObject>,
    server: ApiServer,
    selector: Option<String>,
    version: String,
}

impl Feed {
    /// Lists the groups. Fails if the user may not list and watch them.
    pub(crate) async fn open(server: &ApiServer, scope: &Scope) -> anyhow::Result<(Self, Vec<Value>)> {
        scope.group.as_deref().map(validate_group_name).transpose()?;
        let mut feed = Self {
            api: server.groups_in(scope.all_namespaces),
            server: server.clone(),
            selector: scope.group.as_ref().map(|name| format!("metadata.name={name}")),
            version: String::new(),
        };
        let groups = feed.list().await?;
        Ok((feed, groups))
    }

    /// Reports every later change, and reconnects for as long as it takes.
    pub(crate) async fn follow(self, report: impl Fn(Change)) -> Infallible {
        let server = self.server.clone();
        let poll_leases = async {
            loop {
                sleep(LEASE_POLL_INTERVAL).await;
                report(Change::Leases(Leases::read(&server).await));
            }
        };
        tokio::select! {
            never = poll_leases => never,
            never = self.follow_groups(&report) => never,
        }
    }

    async fn follow_groups(mut self, mut report: impl FnMut(Change)) -> Infallible {
        loop {
            let Err(mut error) = self.watch(&mut report).await else {
                continue;
            };
            // An expired version is routine, and not worth a warning if the list follows at once.
            if has_status(&error, GONE)
                && let Ok(Ok(groups)) = timeout(SILENCE_TIMEOUT, self.list()).await
            {
                report(Change::Listed(groups));
                continue;
            }
            loop {
                report(Change::Lost(format!(
                    "{:#}",
                    explain_api_error(error, self.server.address())
                )));
                sleep(RETRY_INTERVAL).await;
                match self.list().await {
                    Ok(groups) => break report(Change::Listed(groups)),
                    Err(next) => error = next,
                }
            }
        }
    }

    async fn list(&mut self) -> anyhow::Result<Vec<Value>> {
        // Try the watch first, so that a user without that permission is not shown a list that never updates.
        let params = self.watch_params();
        let watch = self.within(SILENCE_TIMEOUT, async {
            self.api.watch(&params, "0").await?.boxed().try_next().await
        });
        watch.await.context("watching groups")?;
        let params = ListParams {
            field_selector: self.selector.clone(),
            ..ListParams::default()
        };
        let found = self.within(LIST_TIMEOUT, self.api.list(&params)).await;
        let found = found.context("listing groups")?;
        self.version = found.metadata.resource_version.unwrap_or_default();
        found.items.iter().map(|item| Ok(serde_json::to_value(item)?)).collect()
    }

    async fn watch(&mut self, report: &mut impl FnMut(Change)) -> anyhow::Result<()> {
        let (api, params, version) = (self.api.clone(), self.watch_params(), self.version.clone());
        // A server that is shutting down ends each watch at once.
        let pause = sleep(Duration::from_millis(200));
        let mut events = self
            .within(SILENCE_TIMEOUT, api.watch(&params, &version))
            .await?
            .boxed();
        while let Some(event) = self.within(SILENCE_TIMEOUT, events.try_next()).await? {
            let (object, change): (_, fn(Value) -> Change) = match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, Change::Applied),
                WatchEvent::Deleted(object) => (object, Change::Deleted),
                WatchEvent::Bookmark(bookmark) => {
                    self.version = bookmark.metadata.resource_version;
                    continue;
                }
                WatchEvent::Error(status) => return Err(kube::Error::Api(status).into()),
            };
            self.version = object.resource_version().unwrap_or_default();
            report(change(serde_json::to_value(object)?));
        }
        pause.await;
        Ok(())
    }

    fn watch_params(&self) -> WatchParams {
        WatchParams {
            field_selector: self.selector.clone(),
            ..WatchParams::default().timeout(WATCH_SECONDS)
        }
    }

    async fn within<T>(&self, limit: Duration, request: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
        let silent = |_| {
            anyhow!(
                "the API server {} did not respond within {limit:?}",
                self.server.address()
            )
        };
        Ok(timeout(limit, request).await.map_err(silent)??)
    }
}

/// Whether the API server responded with this HTTP status.
pub(crate) fn has_status(error: &anyhow::Error, code: u16) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == code)
}
