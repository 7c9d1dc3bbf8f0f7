//! Seeds a standby of one site, which is as much as myloader fills.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bloodraven_lab::{FaultNetwork, LinkFault, LinkRule};
use bloodraven_stack::{OutsideServer, StackOptions};

use super::{Case, run_verb, stack_options};
use crate::bench::peers::{self, LogicalTool};
use crate::bench::switchover::HOME;
use crate::comparison::Release;

const ROUND_TRIP: Duration = Duration::from_millis(70);
const DISTANT_TABLES: u32 = 100;

impl Case<'_> {
    pub(super) async fn measure_seed(&mut self) -> Result<()> {
        let source = OutsideServer::up_with(peers::size_for_data).await?;
        self.orders.load(&source.lab).await?;
        self.orders.remove_templates()?;
        let stack = source.start_standby(standby_options(self.release)).await?;
        let node = source.lab.sites().first().context("the source has no server")?;
        if !self.release.is_baseline
            && let Some([saved, loaded]) = LogicalTool::Mydumper.measure(&stack, &node.socket, self.orders).await?
        {
            self.record("mydumper and myloader", saved + loaded, None);
        }
        let (time, peak) = run_verb(&stack, "seed").await?;
        self.record("seed", time, peak);
        self.orders.check(stack.lab().mysql(HOME).await?).await?;
        stack.down().await?;
        self.orders.recover_templates(&source.lab, &node.site).await
    }
}

/// A group of 0.4.0 needs two sites, so its time includes a reclone.
fn standby_options(release: &Release) -> StackOptions {
    stack_options(release, if release.is_baseline { 2 } else { 1 })
}

/// The difference between a seed with many small tables and one with none, for each table.
pub(super) async fn measure_distant(release: &Release) -> Result<f64> {
    let (source, relays) = (OutsideServer::up(None).await?, FaultNetwork::default());
    let address = format!("--source-address={}", relays.relay("source", source.address()?).await?);
    let _distance = relays.apply([LinkRule {
        relays: Vec::new(),
        caller: None,
        fault: LinkFault::Delay(ROUND_TRIP / 2),
    }]);
    let seed = async || {
        let stack = source.start_standby(standby_options(release)).await?;
        stack
            .wait_for_source(bloodraven_types::source::SourceState::NeedsSeed)
            .await?;
        let started = Instant::now();
        stack.seed(&[&address]).await?;
        let time = started.elapsed();
        stack.down().await?;
        anyhow::Ok(time)
    };
    let create = |number| {
        format!(
            "CREATE TABLE app.t{number} (id INT PRIMARY KEY, at TIMESTAMP); INSERT INTO app.t{number} VALUES (1, NOW());"
        )
    };
    source.execute(&create(0)).await?;
    let without = Box::pin(seed()).await?;
    source
        .execute(&String::from_iter((1..=DISTANT_TABLES).map(create)))
        .await?;
    let each = Box::pin(seed()).await?.saturating_sub(without) / DISTANT_TABLES;
    eprintln!("at {ROUND_TRIP:?}, a seed takes {without:.1?}, and {each:.0?} for each table");
    Ok((each.as_secs_f64() * 1000.0).round() / 1000.0)
}
