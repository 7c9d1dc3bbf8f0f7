//! `hold`, `unhold` and `stability`: a deployment asks planned failovers, updates and restores to wait.
//!
//! ```text
//! hold ─► read: stable? ─► write the Lease ─► read again: a run in flight? ─► take the Lease back, or done
//! ```
//!
//! The second look is what makes it safe: a run writes that it is admitted before it lists the Leases, so of a hold and a
//! run that meet, at least one sees the other.

use anyhow::Context;
use bloodraven_crd::{HoldError, HoldRequest, read_hold};
use bloodraven_failover::hold::{is_revoked, stability};
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{ConfigDuration, Group};
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::{Value, json};

use crate::api::Server;
use crate::args::{Hold, HoldName, Output, Stability};
use crate::clock;
use crate::exit::{self, refuse};
use crate::leases::LeaseWritten;

/// How often it is tried, when another writer changes the Lease in between.
const ATTEMPTS: u32 = 5;

/// What became of asking for a hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// It stands, taken or renewed.
    Held {
        /// Whether it stood before.
        renewed: bool,
    },
    /// It does not.
    Refused(String),
}

/// Takes a hold, or renews the owner's own.
pub(crate) async fn hold(server: &Server, options: &Hold) -> anyhow::Result<u8> {
    let request = request(&options.name, options.ttl);
    let group = server.group(&options.name.group).await?;
    if let Err(problem) = request.lease(&group, clock::now()) {
        return Ok(refuse(exit::USAGE, &usage(&problem)));
    }
    match ask(server, &options.name.group, &request).await? {
        Asked::Held { renewed } => {
            println!("{}", told(&group, &request, renewed));
            Ok(exit::SUCCESS)
        }
        Asked::Refused(problem) => Ok(refuse(exit::NOT_STARTED, &format!("not held: {problem}"))),
    }
}

/// Ends the owner's own hold.
pub(crate) async fn unhold(server: &Server, options: &HoldName) -> anyhow::Result<u8> {
    let request = request(
        options,
        ConfigDuration::new(bloodraven_types::hold::HOLD_DURATION_BOUNDS.1),
    );
    let group = server.group(&options.group).await?;
    let name = match request.name(&group.key) {
        Ok(name) => name,
        Err(problem) => return Ok(refuse(exit::USAGE, &usage(&problem))),
    };
    match end(server, &request, &name).await? {
        None => {
            println!(
                "no longer holding {} for operation \"{}\" on instance \"{}\"",
                group.key, request.operation, request.instance
            );
            Ok(exit::SUCCESS)
        }
        Some(problem) => Ok(refuse(exit::NOT_STARTED, &format!("nothing to end: {problem}"))),
    }
}

/// Says whether a deployment may begin, and what holds the group.
pub(crate) async fn show_stability(server: &Server, options: &Stability) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let holds = server.holds(&group).await?;
    let unstable = stability(&group, clock::now()).err();
    let code = if unstable.is_some() {
        exit::NOT_STARTED
    } else {
        exit::SUCCESS
    };
    let text = match options.output {
        Output::Table | Output::Wide => stability_text(&group, &holds, clock::now()),
        Output::Json => serde_json::to_string_pretty(&stability_value(&group, &holds, clock::now()))?,
        Output::Yaml => serde_saphyr::to_string(&stability_value(&group, &holds, clock::now()))?,
    };
    println!("{}", text.trim_end());
    Ok(code)
}

/// Asks once more until it is held, or refused for a reason.
pub(crate) async fn ask(server: &Server, name: &str, request: &HoldRequest) -> anyhow::Result<Asked> {
    for _ in 0..ATTEMPTS {
        let group = server.group(name).await?;
        if let Err(unstable) = stability(&group, clock::now()) {
            return Ok(Asked::Refused(unstable.to_string()));
        }
        let lease_name = request.name(&group.key)?;
        let (wanted, renewed) = match server.lease(&lease_name).await? {
            None => (request.lease(&group, clock::now())?, false),
            Some(found) => match judge(&found, request, &group) {
                Ok(()) => (request.renewed(found, clock::now()), true),
                Err(problem) => return Ok(Asked::Refused(problem)),
            },
        };
        let written = if renewed {
            server.replace_lease(&wanted).await?
        } else {
            server.create_lease(&wanted).await?
        };
        let LeaseWritten::Done(lease) = written else { continue };
        // A run that was admitted meanwhile may have looked for holds before this one was there.
        let after = server.group(name).await?;
        if let Err(unstable) = stability(&after, clock::now()) {
            server.delete_lease(&lease).await?;
            return Ok(Asked::Refused(unstable.to_string()));
        }
        return Ok(Asked::Held { renewed });
    }
    anyhow::bail!("the Lease kept changing; it is not known whether the hold stands")
}

/// Ends the hold if it is the owner's, and says why not.
pub(crate) async fn end(server: &Server, request: &HoldRequest, name: &str) -> anyhow::Result<Option<String>> {
    for _ in 0..ATTEMPTS {
        let Some(found) = server.lease(name).await? else {
            return Ok(Some(
                "the hold does not stand (it was ended, was not renewed in time, or was revoked)".to_owned(),
            ));
        };
        let hold = read_hold(&found).with_context(|| format!("Lease {name} is no deployment hold"))?;
        if hold.holder != request.holder {
            return Ok(Some(not_yours(&hold)));
        }
        if server.delete_lease(&found).await? {
            return Ok(None);
        }
    }
    anyhow::bail!("the Lease kept changing; it is not known whether the hold stands")
}

/// Whether the Lease that is there may be renewed.
pub(crate) fn judge(found: &Lease, request: &HoldRequest, group: &Group) -> Result<(), String> {
    let Some(hold) = read_hold(found) else {
        let name = found.metadata.name.clone().unwrap_or_default();
        return Err(format!("Lease {name} is there and is no deployment hold"));
    };
    if hold.holder != request.holder {
        return Err(not_yours(&hold));
    }
    if !hold.is_about(&group.key, &group.uid) {
        return Err(format!(
            "Lease {} is of an earlier group of that name; delete it",
            hold.name
        ));
    }
    if is_revoked(&hold, group) {
        return Err(format!(
            "the hold is revoked: the primary role has moved since it was taken (topology generation {}, now {}); stop, look \
             where the primary is, and hold again",
            hold.topology_generation, group.status.topology_generation
        ));
    }
    Ok(())
}

fn not_yours(hold: &DeploymentHold) -> String {
    let since = hold
        .since
        .map_or_else(|| "an unknown time".to_owned(), |since| since.to_string());
    format!(
        "operation \"{}\" on instance \"{}\" is held by {} since {since}",
        hold.operation, hold.instance, hold.holder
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

/// A problem of the request in the words of the command line.
pub(crate) fn usage(problem: &HoldError) -> String {
    match problem {
        HoldError::LongName { .. } => problem.to_string(),
        HoldError::NoLabel { .. } | HoldError::Duration { .. } | HoldError::NoHolder => format!("--{problem}"),
    }
}

/// What is said of a hold that was taken or renewed.
pub(crate) fn told(group: &Group, request: &HoldRequest, renewed: bool) -> String {
    let verb = if renewed { "renewed the hold of" } else { "holding" };
    format!(
        "{verb} {} for operation \"{}\" on instance \"{}\" as {} (topology generation {}); it stands for {} unless it is renewed",
        group.key,
        request.operation,
        request.instance,
        request.holder,
        group.status.topology_generation,
        request.duration
    )
}

/// The answer as text, for administrators.
pub(crate) fn stability_text(group: &Group, holds: &[DeploymentHold], now: bloodraven_types::Timestamp) -> String {
    let mut text = match stability(group, now) {
        Ok(()) => format!(
            "{} is stable (topology generation {})\n",
            group.key, group.status.topology_generation
        ),
        Err(unstable) => format!("{} is unstable ({}): {}\n", group.key, unstable.reason, unstable.detail),
    };
    for hold in holds {
        text.push_str(&format!(
            "held for operation \"{}\" on instance \"{}\" by {} for {} after each renewal\n",
            hold.operation, hold.instance, hold.holder, hold.duration
        ));
    }
    text
}

/// The answer for programs (PF-OBS-07).
pub(crate) fn stability_value(group: &Group, holds: &[DeploymentHold], now: bloodraven_types::Timestamp) -> Value {
    let unstable = stability(group, now).err();
    let holds: Vec<Value> = holds
        .iter()
        .map(|hold| {
            json!({
                "operation": hold.operation,
                "instance": hold.instance,
                "holder": hold.holder,
                "ttl": hold.duration,
                "topologyGeneration": hold.topology_generation,
            })
        })
        .collect();
    let mut value = json!({
        "stable": unstable.is_none(),
        "activeSite": group.status.active_site,
        "topologyGeneration": group.status.topology_generation,
        "holds": holds,
    });
    if let (Some(fields), Some(unstable)) = (value.as_object_mut(), unstable) {
        fields.insert("unstableReason".to_owned(), json!(unstable.reason));
        fields.insert("message".to_owned(), json!(unstable.detail));
    }
    value
}
