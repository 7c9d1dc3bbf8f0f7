//! Times the plugin's verbs and the console for a real group whose GTID set has 200 UUIDs: alone, and among many groups.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::http_send;
use bloodraven_stack::Stack;
use mysql_async::prelude::Queryable as _;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::objects::Objects;
use super::{SETTLING_PERIOD, create_groups};
use crate::bench::switchover::{HOME, REMOTE};
use crate::comparison::Release;
use crate::percentiles::Percentiles;

const UUIDS: u32 = 200;
const ROUNDS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(60);
/// In an order in which each can succeed. `ADMIN` stands for an administrator's login, and `BUS` for the address of NATS.
const COMMANDS: [&str; 24] = [
    "version",
    "runbook",
    "status",
    "status -o wide",
    "status -o json",
    "status orders",
    "status orders -o wide",
    "explain orders",
    "stability orders",
    "runs orders BUS",
    "doctor orders",
    "doctor orders ADMIN",
    "prepare orders --dry-run ADMIN",
    "errant orders pdx ADMIN",
    "verify orders ADMIN",
    "top orders ADMIN",
    "promote orders --dry-run",
    "cancel orders",
    "claim orders --kind=update --owner=bench",
    "release orders --kind=update --owner=bench",
    "hold orders --operation=bench --instance=1 --owner=bench",
    "unhold orders --operation=bench --instance=1 --owner=bench",
    "pause orders ord",
    "resume orders ord",
];

#[derive(Debug, Serialize)]
pub(super) struct Times {
    groups: u16,
    alone: BTreeMap<&'static str, Answer>,
    among_groups: BTreeMap<&'static str, Answer>,
}

#[derive(Debug, Serialize)]
struct Answer {
    median_ms: f64,
    bytes: usize,
    /// The exit code of a verb, or the status of a response.
    code: i32,
}

pub(super) async fn measure(release: &Release, groups: u16) -> Result<Times> {
    let mut options = release.stack_options("plugin").with_semi_sync();
    options.lab.performance_schema = true;
    let stack = Box::pin(Stack::provision(options)).await?;
    stack.add_administrator().await?;
    stack.start_components().await?;
    stack.wait_until_settled().await?;
    let commit = |number| format!("SET gtid_next = '{number:08x}-0000-4000-8000-000000000000:1'; BEGIN; COMMIT;");
    (stack.lab().mysql(HOME).await?)
        .query_drop(String::from_iter((1..=UUIDS).map(commit)))
        .await?;
    let request = stack.request_failover_by_api(REMOTE).await?;
    stack.wait_for_end(&request, TIMEOUT).await?;
    let request = stack
        .wait_until_settled()
        .await
        .and(stack.request_failover_by_api(HOME).await)?;
    stack.wait_for_end(&request, TIMEOUT).await?;
    let alone = time_all(&stack).await?;
    let servers = create_groups(&stack, &Objects::connect(&stack).await?, groups).await?;
    tokio::time::sleep(SETTLING_PERIOD).await;
    let among_groups = time_all(&stack).await?;
    drop(servers);
    stack.down().await?;
    Ok(Times {
        groups,
        alone,
        among_groups,
    })
}

async fn time_all(stack: &Stack) -> Result<BTreeMap<&'static str, Answer>> {
    let mut samples: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for _ in 0..ROUNDS {
        stack.wait_until_settled().await?;
        for (name, sample) in time_console(stack).await? {
            samples.entry(name).or_default().push(sample);
        }
        for line in COMMANDS {
            samples.entry(line).or_default().push(time_verb(stack, line).await?);
        }
    }
    let answers = samples.into_iter().filter_map(|(name, samples)| {
        let &(_, bytes, code) = samples.last()?;
        let median_ms = Percentiles::of(samples.iter().map(|(time, ..)| *time)).p50;
        eprintln!("{median_ms:>7.0} ms {bytes:>8} bytes  {code:>3}  {name}");
        Some((name, Answer { median_ms, bytes, code }))
    });
    Ok(answers.collect())
}

/// The time, the size and the code of an answer.
type Sample = (Duration, usize, i32);

async fn time_verb(stack: &Stack, line: &str) -> Result<Sample> {
    let mut command = stack.kubectl_command()?;
    command.arg("bloodraven");
    for word in line.split(' ') {
        match word {
            "ADMIN" => command.args(stack.administrator()),
            "BUS" => command.args(stack.lab().nats_urls().iter().map(|url| format!("--bus={url}"))),
            word => command.arg(word),
        };
    }
    let started = Instant::now();
    let output = tokio::time::timeout(TIMEOUT, command.output())
        .await
        .context(line.to_owned())??;
    Ok((
        started.elapsed(),
        output.stdout.len(),
        output.status.code().unwrap_or(-1),
    ))
}

async fn time_console(stack: &Stack) -> Result<[(&'static str, Sample); 3]> {
    let started = Instant::now();
    let mut console = stack
        .kubectl_command()?
        .args(["bloodraven", "ui"])
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(console.stdout.take().context("the console has no output")?).lines();
    let (address, token): (SocketAddr, _) = loop {
        let line = lines.next_line().await?.context("the console has exited")?;
        if let Some((address, rest)) = line
            .trim()
            .strip_prefix("http://")
            .and_then(|link| link.split_once('/'))
        {
            break (
                address.parse()?,
                rest.split_once("token=").context("the link has no token")?.1.to_owned(),
            );
        }
    };
    let start = (started.elapsed(), 0, 0);
    let headers =
        format!("Origin: http://{address}\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\n");
    let request = async |target: &str, body| {
        let started = Instant::now();
        let (status, text) = http_send(TIMEOUT, address, target, &headers, body)
            .await
            .context("the console does not respond")?;
        ensure!(status == 200, "the console has answered {status}: {text}");
        Ok((started.elapsed(), text.len(), status.into()))
    };
    let group = format!("GET /api/groups/{}/{}", stack.key().namespace, stack.key().name);
    Ok([
        ("console: start", start),
        ("console: list", request("POST /api/search", "{}").await?),
        ("console: group", request(&group, "").await?),
    ])
}
