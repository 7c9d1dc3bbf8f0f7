//! Runs random scripts through the proxy and directly, on two servers with the same data, and moves the proxied
//! sessions between commands. `BLOODRAVEN_SEED` and `BLOODRAVEN_STATEMENTS` select another or a longer run.
//!
//! A move returns to the same server on a new connection, so pinned sessions continue and are compared too.

mod client;

use std::collections::VecDeque;
use std::time::Duration;

use bloodraven_mysql_proxy::Route;
use bloodraven_ports::DatabaseSession as _;
use futures::future::join_all;
use mysql_async::prelude::Queryable as _;
use tokio::time::timeout;

use self::client::Client;
use crate::fixture::{Fixture, Metrics, SWITCHING, eventually, run};
use crate::raw::{DEPRECATE_EOF, LOCAL_FILES};

const LANES: u64 = 32;
const SHOWN_COMMANDS: usize = 100;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }
}

/// The same session on both servers.
struct Pair {
    proxied: Client,
    direct: Client,
    name: String,
    script: VecDeque<String>,

    has_lost_primary: bool,
}

/// A series of sessions with their own account and schema.
struct Lane {
    account: String,
    random: Random,
    pair: Option<Pair>,
    history: Vec<String>,
    equal: u64,
    refused: u64,
    closed: u64,
    /// Ends the lane, since the two servers' data may now differ.
    difference: Option<String>,
}

impl Lane {
    async fn create(fixture: &Fixture, number: u64, seed: u64) -> Self {
        let account = format!("lane{number}");
        for site in fixture.sites {
            let mut root = fixture.lab.mysql(site).await.unwrap();
            for statement in include_str!("schema.txt")
                .replace("$db", &account)
                .replace("$proxy", &fixture.lab.credentials().proxy.user)
                .lines()
            {
                root.query_drop(statement).await.unwrap();
            }
        }
        Self {
            account,
            random: Random(seed),
            pair: None,
            history: Vec::new(),
            equal: 0,
            refused: 0,
            closed: 0,
            difference: None,
        }
    }

    async fn connect(&mut self, fixture: &Fixture) -> Pair {
        let capabilities = LOCAL_FILES | if self.random.below(2) == 0 { DEPRECATE_EOF } else { 0 };
        self.history
            .push(format!("-- a new session, capabilities {capabilities:#x}"));
        let direct = fixture.lab.site(fixture.sites[1]).unwrap().address();
        Pair {
            proxied: Client::connect(fixture.proxy.address, &self.account, capabilities).await,
            direct: Client::connect(direct, &self.account, capabilities).await,
            name: format!("session{}", self.random.below(u64::MAX)),
            script: VecDeque::new(),

            has_lost_primary: false,
        }
    }

    async fn run_round(&mut self, fixture: &Fixture, scripts: &[&str]) {
        for _ in 0..=self.random.below(6) {
            if self.difference.is_some() {
                return;
            }
            let mut pair = match self.pair.take() {
                Some(pair) => pair,
                None => self.connect(fixture).await,
            };
            if pair.script.is_empty() {
                let script = scripts[self.random.below(scripts.len() as u64) as usize]
                    .replace("$db", &self.account)
                    .replace("$own", &pair.name)
                    .replace("$n", &(1 + self.random.below(9)).to_string());
                pair.script.extend(script.split(" | ").map(str::to_owned));
            }
            self.pair = self.compare_next(pair).await;
        }
    }

    /// Returns the pair if its session continues. A command that the proxy did not send is not sent directly either.
    async fn compare_next(&mut self, mut pair: Pair) -> Option<Pair> {
        let command = pair.script.pop_front().unwrap();
        let outcome = timeout(COMMAND_TIMEOUT, pair.proxied.run(&command)).await;
        let outcome = outcome.unwrap_or_else(|_| Ok(vec!["no response".to_owned()]));
        let proxied = outcome.unwrap_or_else(|_| vec!["closed".to_owned()]);
        self.history.push(format!("{command}  => {proxied:?}"));
        let first = proxied.first().map_or("", String::as_str);
        if pair.has_lost_primary && (first == "closed" || first.starts_with("error 1152: ")) {
            self.closed += 1;
            return None;
        }
        let may_be_lost = pair.has_lost_primary || !first.contains("LAST_INSERT_ID");
        if first.starts_with("error 1105: ") && first.contains("was lost") && may_be_lost {
            self.refused += 1;
            return Some(pair);
        }
        let direct = timeout(COMMAND_TIMEOUT, pair.direct.run(&command)).await;
        if !matches!(&direct, Ok(Ok(direct)) if *direct == proxied) {
            let warnings = timeout(COMMAND_TIMEOUT, pair.direct.run("SHOW WARNINGS")).await;
            self.difference = Some(format!(
                "{}\nexpected {direct:?}\nwith the warnings {warnings:?}",
                self.history[self.history.len().saturating_sub(SHOWN_COMMANDS)..].join("\n")
            ));
            return None;
        }
        // The server keeps `FOUND_ROWS()` from before a reset, and the proxy starts at 0 as on a new connection.
        if command == "\\reset" || command == "\\change-user" {
            pair.script.push_front("DO 0".to_owned());
        }
        self.equal += 1;
        Some(pair)
    }
}

/// Returns once each session has left its server connection or is pinned.
async fn interrupt(fixture: &Fixture, is_emergency: bool) {
    fixture
        .route
        .send_replace(if is_emergency { Route::Lost } else { SWITCHING });
    let mut controller = fixture.controller().await;
    eventually(async || {
        let proxies = controller.proxy_reports().await.unwrap();
        let is_settled = proxies.iter().any(|proxy| {
            proxy.report.is_holding
                && proxy
                    .report
                    .pinned
                    .iter()
                    .all(|session| !session.what.contains("being saved"))
        });
        (is_settled || !controller.has_proxies().await.unwrap())
            .then_some(())
            .ok_or_else(|| format!("{proxies:?}"))
    })
    .await;
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// With moves between its commands, a session gets the responses of a direct connection or a documented error.
#[tokio::test]
async fn moved_sessions_match_direct_ones() {
    let (seed, statements) = (setting("BLOODRAVEN_SEED", 1), setting("BLOODRAVEN_STATEMENTS", 4000));
    let metrics = Metrics::record();
    let fixture = Fixture::start("proxy-differential").await;
    fixture.sync().await;
    for site in fixture.sites {
        let setup = "STOP REPLICA; SET GLOBAL read_only = OFF, sync_binlog = 0, innodb_flush_log_at_trx_commit = 0";
        run(&mut fixture.lab.mysql(site).await.unwrap(), setup).await;
    }
    let mut text = include_str!("scripts.txt").to_owned();
    // After `SET ROLE`, 8.0.33 ignores the account's own privileges on the default database until it is selected again. A
    // move selects it, so a moved session would succeed where a direct one fails.
    if fixture.root().await.server_version() < (8, 1, 0) {
        for statement in ["SET ROLE ALL", "SET ROLE NONE", "SET ROLE DEFAULT"] {
            text = text.replace(statement, &format!("{statement} | \\init-db $db"));
        }
    }
    let scripts: Vec<&str> = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    let (mut random, mut lanes) = (Random(seed), Vec::new());
    for number in 0..LANES {
        lanes.push(Lane::create(&fixture, number, random.below(u64::MAX)).await);
    }
    let total = |lanes: &[Lane], count: fn(&Lane) -> u64| lanes.iter().map(count).sum::<u64>();
    while total(&lanes, |lane| lane.equal) < statements
        && total(&lanes, |lane| lane.difference.is_some().into()) < LANES * 3 / 4
    {
        join_all(lanes.iter_mut().map(|lane| lane.run_round(&fixture, &scripts))).await;
        let is_emergency = random.below(4) == 0;
        interrupt(&fixture, is_emergency).await;
        fixture.release().await;
        for lane in &mut lanes {
            if let Some(pair) = &mut lane.pair {
                pair.has_lost_primary |= is_emergency;
            }
            lane.history.push(
                if is_emergency {
                    "-- emergency failover"
                } else {
                    "-- planned failover"
                }
                .to_owned(),
            );
        }
    }
    let (equal, refused, closed) = (
        total(&lanes, |lane| lane.equal),
        total(&lanes, |lane| lane.refused),
        total(&lanes, |lane| lane.closed),
    );
    let moves = metrics.value("bloodraven_proxy_moves_total");
    println!("seed {seed}: {equal} equal, {refused} refused, {closed} closed, {moves} moves");
    let differences: Vec<String> = lanes.into_iter().filter_map(|lane| lane.difference).collect();
    assert!(differences.is_empty(), "\n\n{}\n\n", differences.join("\n\n"));
    // A proxy that pinned or refused everything would have no differences either.
    assert!(moves > equal / 20 && refused + closed < equal / 8);
}
