//! `runs`: shows a group's runs from the messages on the bus. Does not need the API server.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_bus::{BusOptions, connect, read_run};
use bloodraven_types::GroupKey;
use clap::Args;

use crate::cluster::kubeconfig::Cluster;
use crate::output::exit;
use crate::output::render::{message_log, runs};
use crate::values::parse_group;

/// How long to wait for the bus connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check the connection.
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// `runs`.
#[derive(Debug, Args)]
pub(crate) struct Runs {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Run ID, a prefix of it, or `latest`. Default: list all runs.
    #[arg(value_name = "RUN-ID")]
    pub(crate) run_id: Option<String>,
    /// URL of a bus server, such as tls://nats-0.nats:4222. Repeat for each server. Put a URL with
    /// user:password@ in the environment variable, because other users can read arguments.
    #[arg(
        long,
        env = "BLOODRAVEN_BUS_URL",
        value_name = "URL",
        required = true,
        hide_env_values = true
    )]
    pub(crate) bus: Vec<String>,
    /// CA certificates (PEM) of the servers. With this option, TLS is required.
    #[arg(long, value_name = "FILE")]
    pub(crate) bus_ca_file: Option<PathBuf>,
}

/// Lists the group's runs, or prints the history of one.
pub(crate) async fn run(cluster: &Cluster, options: &Runs) -> anyhow::Result<u8> {
    let group = GroupKey::new(crate::cluster::api::namespace(cluster).await, options.group.clone());
    let bus = BusOptions {
        urls: options.bus.clone(),
        credentials: None,
        certificates: options.bus_ca_file.clone(),
        name: "kubectl-bloodraven".to_owned(),
    };
    let connection = connect(bus).await?;
    let started = Instant::now();
    // The connection is established in the background, so it is not ready yet.
    while !connection.is_connected() {
        if started.elapsed() > CONNECT_TIMEOUT {
            // The message names the controllers' configuration key; the plugin has a flag instead.
            let problem = connection.problem().await.map(|problem| {
                problem
                    .replace("bus.urls", "--bus")
                    .replace("bus.ca-file", "--bus-ca-file")
            });
            bail!(problem.unwrap_or_else(|| unreachable_message(&options.bus)));
        }
        tokio::time::sleep(CONNECT_POLL_INTERVAL).await;
    }
    let messages = read_run(&connection, &group, None)
        .await
        .context("reading the stream")?;
    let Some(wanted) = &options.run_id else {
        print!("{}", runs(&messages));
        return Ok(exit::SUCCESS);
    };
    let latest = messages
        .iter()
        .max_by_key(|message| message.time)
        .filter(|_| wanted == "latest")
        .map(|message| message.about.run_id.to_string());
    let wanted = latest.as_ref().unwrap_or(wanted);
    let own: Vec<_> = messages
        .into_iter()
        .filter(|message| message.about.run_id.to_string().starts_with(wanted.as_str()))
        .collect();
    print!("{}", message_log(&own));
    Ok(if own.is_empty() {
        exit::NOT_STARTED
    } else {
        exit::SUCCESS
    })
}

/// The error message for bus servers that resolve but do not respond. Prints only the hosts, because a URL may contain
/// a password.
fn unreachable_message(urls: &[String]) -> String {
    let host = |url: &String| url.rsplit(['@', '/']).find(|part| !part.is_empty()).map(str::to_owned);
    let hosts: Vec<String> = urls.iter().filter_map(host).collect();
    format!(
        "the bus at {} is unreachable or rejected the credentials; check the user, the password and --bus-ca-file, and that the \
         bus is reachable from here (in a cluster, use kubectl port-forward)",
        hosts.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error for an unreachable bus names the hosts but not the password.
    #[test]
    fn a_silent_bus_is_named() {
        let urls = ["nats://me:secret@nats-0:4222", "nats-1:4222/"].map(str::to_owned);
        let message = unreachable_message(&urls);
        assert!(
            message.contains("the bus at nats-0:4222, nats-1:4222 is unreachable"),
            "{message}"
        );
        assert!(!message.contains("secret"), "{message}");
    }
}
