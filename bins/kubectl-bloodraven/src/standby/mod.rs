//! The commands for a group that follows an outside source.

mod accounts;
pub(crate) mod check_source;
pub(crate) mod cutover;
mod differences;
mod dump;
mod handover;
pub(crate) mod seed;
pub(crate) mod source;

use std::time::Duration;

use anyhow::Context as _;
use bloodraven_failover::standby;
use bloodraven_types::Group;
use bloodraven_types::source::CutoverState;
use bloodraven_types::text::counted;
use futures::StreamExt as _;

use crate::api::Server;

/// Watches a group until `find` returns something. `None` after `limit`.
async fn wait_for<T>(
    server: &Server,
    name: &str,
    limit: Duration,
    mut find: impl FnMut(&Group) -> Option<T>,
) -> anyhow::Result<Option<T>> {
    let watched = async {
        let mut versions = std::pin::pin!(server.watch_group(name));
        loop {
            let group = versions.next().await.context("the watch has ended")??;
            if let Some(found) = find(&group.with_context(|| format!("the group {name} was deleted"))?) {
                return Ok(found);
            }
        }
    };
    tokio::time::timeout(limit, watched).await.ok().transpose()
}

/// Splits `HOST[:PORT]`, in which an IPv6 address has brackets.
fn parse_address(text: &str) -> anyhow::Result<(String, u16)> {
    let (host, port) = match text
        .rsplit_once(':')
        .filter(|(host, _)| !host.contains(':') || host.ends_with(']'))
    {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)),
        None => (text, Some(3306)),
    };
    let host = bloodraven_mysql::Host::parse(host)?;
    Ok((
        host.as_str().to_owned(),
        port.with_context(|| format!("{text:?} has an invalid port"))?,
    ))
}

/// Whom a standby follows, and how closely.
pub(crate) fn describe_source(group: &Group) -> Option<String> {
    let Some(status) = standby::status(group) else {
        return Some(format!("{} (not followed yet)", standby::source_spec(group)?.address()));
    };
    let lag = status
        .seconds_behind_source
        .map(|seconds| format!(", {seconds}s behind"));
    let missing = status.missing_transactions.filter(|count| *count > 0);
    let missing = missing.map(|count| format!(", lacks {}", counted(count, "transaction")));
    let waiting = status
        .cutover
        .as_ref()
        .filter(|cutover| cutover.state == CutoverState::Waiting);
    Some(format!(
        "{} ({}{}{}){}",
        status.address,
        status.state,
        lag.unwrap_or_default(),
        missing.unwrap_or_default(),
        waiting
            .map(|cutover| format!("; a cutover waits: {}", cutover.message))
            .unwrap_or_default()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An address may omit its port, and an IPv6 address needs brackets only with one.
    #[test]
    fn addresses_are_parsed() {
        for (text, host, port) in [
            ("db", "db", 3306),
            ("db:33", "db", 33),
            ("[::1]:33", "::1", 33),
            ("fd00::1", "fd00::1", 3306),
        ] {
            assert_eq!(parse_address(text).unwrap(), (host.to_owned(), port));
        }
        for text in ["db:", "db:0", "db:x", ":3306", "a b"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
