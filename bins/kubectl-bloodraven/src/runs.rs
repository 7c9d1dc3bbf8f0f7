//! `runs`: what the bus knows of a group's runs. It needs no API server.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_bus::{BusOptions, connect, read_run};
use bloodraven_types::GroupKey;

use crate::args::{Cluster, Runs};
use crate::exit;
use crate::render::{runs, story};

/// How long the bus may take to answer.
const ANSWER_BUDGET: Duration = Duration::from_secs(5);
/// Pause between two looks.
const INTERVAL: Duration = Duration::from_millis(20);

/// Lists the runs of the group, or tells the story of one.
pub(crate) async fn run(cluster: &Cluster, options: &Runs) -> anyhow::Result<u8> {
    let group = GroupKey::new(crate::api::namespace(cluster).await, options.group.clone());
    let bus = BusOptions {
        urls: options.bus.clone(),
        credentials: None,
        certificates: options.bus_ca_file.clone(),
        name: "kubectl-bloodraven".to_owned(),
    };
    let connection = connect(bus).await?;
    let started = Instant::now();
    // The connection is made in the background, so the first look comes too early.
    while !connection.is_connected() {
        if started.elapsed() > ANSWER_BUDGET {
            // Programs have this flag as a key of their configuration.
            let problem = connection
                .problem()
                .await
                .map(|problem| problem.replace("bus.urls", "--bus"));
            bail!(problem.unwrap_or_else(|| silent(&options.bus)));
        }
        tokio::time::sleep(INTERVAL).await;
    }
    let messages = read_run(&connection, &group, None)
        .await
        .context("reading the stream")?;
    let Some(wanted) = &options.run_id else {
        print!("{}", runs(&messages));
        return Ok(exit::SUCCESS);
    };
    let latest = messages
        .last()
        .filter(|_| wanted == "latest")
        .map(|message| message.about.run_id.to_string());
    let wanted = latest.as_ref().unwrap_or(wanted);
    let own: Vec<_> = messages
        .into_iter()
        .filter(|message| message.about.run_id.to_string().starts_with(wanted.as_str()))
        .collect();
    print!("{}", story(&own));
    Ok(if own.is_empty() {
        exit::NOT_STARTED
    } else {
        exit::SUCCESS
    })
}

/// What may be wrong with servers that have a name and do not answer. A URL may have a password in it.
fn silent(urls: &[String]) -> String {
    let host = |url: &String| url.rsplit(['@', '/']).find(|part| !part.is_empty()).map(str::to_owned);
    let hosts: Vec<String> = urls.iter().filter_map(host).collect();
    format!(
        "the bus at {} does not answer, or refuses the login; see that --bus has its user and password, and that it is reached from here: in a cluster by \
         kubectl port-forward",
        hosts.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bus that does not answer is named without the password.
    #[test]
    fn a_silent_bus_is_named() {
        let urls = ["nats://me:secret@nats-0:4222", "nats-1:4222/"].map(str::to_owned);
        let told = silent(&urls);
        assert!(
            told.contains("the bus at nats-0:4222, nats-1:4222 does not answer"),
            "{told}"
        );
        assert!(!told.contains("secret"), "{told}");
    }
}
