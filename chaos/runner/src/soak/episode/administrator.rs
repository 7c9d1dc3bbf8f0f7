//! Acts as an administrator who does only what the product's messages say.

use std::time::{Duration, Instant};

use super::{Abort, Episode};
use crate::soak::advice::{self, Names};
use crate::soak::step::{Action, Role};
use crate::soak::testbed::with_timeout;

/// How many suggested commands are tried in one write outage.
const MAX_COMMANDS: usize = 4;
/// Each search for advice starts kubectl and the plugin.
pub(super) const ADVICE_INTERVAL: Duration = Duration::from_secs(4);
/// The time for a clone of a small database and the restart after it.
const RECLONE_ALLOWANCE: Duration = Duration::from_secs(45);
/// How long an automatic reclone may take to begin.
const REJOIN_ALLOWANCE: Duration = Duration::from_secs(15);

type Command = Vec<String>;

impl Episode<'_> {
    /// Waits until all sites that no step keeps out of service replicate, and runs the commands that the product names for that.
    /// Returns whether they do.
    pub(super) async fn repair(&mut self) -> Result<bool, Abort> {
        let mut deadline = Instant::now() + self.outage_limit();
        let mut next_advice = Instant::now();
        if self.rejoins() {
            next_advice += REJOIN_ALLOWANCE;
        }
        let rejoin_deadline = deadline + REJOIN_ALLOWANCE + RECLONE_ALLOWANCE;
        let mut done = Vec::new();
        while Instant::now() < deadline {
            let state = self.poll().await?;
            if self.rejoins() && self.bed.group.latest().needs_clone() {
                deadline = deadline.max(rejoin_deadline);
            }
            if self.is_healthy()? {
                self.observe(Duration::ZERO).await?;
                if self.is_healthy()? {
                    self.check_protection().await?;
                    return Ok(true);
                }
            } else if state.now >= next_advice && !self.bed.group.latest().is_busy() {
                let diagnosis = self.diagnosis().await?;
                let mut commands = self.checked_advice(&diagnosis).await?;
                // A failover is not a repair, and a paused site would stay out of service in later episodes.
                commands
                    .retain(|command| !done.contains(command) && !has_verb(command, &["choose", "promote", "pause"]));
                let automatic = self.sites_left_to_policy();
                commands.retain(|command| {
                    !has_verb(command, &["reclone"]) || !command.iter().any(|word| automatic.contains(word))
                });
                if let Some(command) = commands.into_iter().next() {
                    if let Err(refusal) = self.run_command(&command).await? {
                        self.set_waiver(&refusal).await?;
                    } else {
                        deadline = Instant::now() + self.time_for(&command);
                        done.push(command);
                    }
                }
                next_advice = Instant::now() + ADVICE_INTERVAL;
            }
        }
        self.log(format!("the group is not healthy: {}", self.status_line()));
        self.check_tails_rejoined();
        // An outage that began during the repair must be checked too.
        self.observe(Duration::ZERO).await?;
        Ok(false)
    }

    pub(super) async fn cancel_request(&mut self) -> anyhow::Result<()> {
        let group = self.bed.group.latest();
        let reason = group.text("/status/plannedFailover/message").unwrap_or_default();
        self.log(format!("the planned failover was not admitted: {reason}"));
        // The request may have been admitted meanwhile, and then the plugin refuses.
        let command = ["cancel", self.bed.group_name()].map(str::to_owned);
        self.run_command(&command).await.map(drop)
    }

    /// Runs the suggested commands one after another until a commit succeeds. Returns whether one did.
    pub(super) async fn follow_advice(&mut self, tried: &mut Vec<Command>) -> anyhow::Result<bool> {
        // A command that refuses may name another one, as `choose` names `choose --accept-loss`.
        let mut refusal = String::new();
        while tried.len() < MAX_COMMANDS {
            let text = format!("{refusal}\n{}", self.diagnosis().await?);
            let commands = self.checked_advice(&text).await?;
            let Some(command) = commands.into_iter().find(|command| !tried.contains(command)) else {
                break;
            };
            tried.push(command.clone());
            match self.run_command(&command).await? {
                Ok(()) if self.wait_for_commit(self.time_for(&command)).await? => return Ok(true),
                Ok(()) => refusal.clear(),
                Err(text) => refusal = text,
            }
        }
        Ok(false)
    }

    /// Waives the floor if the product suggests that. Returns whether a commit succeeded.
    pub(super) async fn waive_floor(&mut self) -> anyhow::Result<bool> {
        let diagnosis = self.diagnosis().await?;
        Ok(self.set_waiver(&diagnosis).await? && self.wait_for_commit(self.outage_limit()).await?)
    }

    /// Waives the floor if `text` suggests that. Returns whether it did.
    async fn set_waiver(&mut self, text: &str) -> anyhow::Result<bool> {
        let waiver = advice::waiver(text, self.bed.group_name());
        let Some(arguments) = waiver.filter(|_| self.has_floor()) else {
            return Ok(false);
        };
        self.log(format!("$ kubectl {}", arguments.join(" ")));
        with_timeout(self.bed.stack.kubectl(arguments)).await?;
        self.may_be_alone = true;
        Ok(true)
    }

    /// The inner error is the plugin's output when it refuses.
    pub(super) async fn run_command(&mut self, command: &[String]) -> anyhow::Result<Result<(), String>> {
        let output = self.bed.plugin(command).await?;
        let summary = output.text.lines().next().unwrap_or_default();
        self.log(format!("$ kubectl bloodraven {}: {summary}", command.join(" ")));
        if !output.succeeded {
            return Ok(Err(output.text));
        }
        self.has_accepted_loss |= command.iter().any(|argument| argument == "--accept-loss");
        self.outcome.is_group_reusable &= !has_verb(command, &["pause"]);
        Ok(Ok(()))
    }

    pub(super) async fn wait_for_commit(&mut self, limit: Duration) -> anyhow::Result<bool> {
        let started = Instant::now();
        while started.elapsed() < limit {
            if self.poll().await?.last_commit > started {
                self.last_disturbance = Instant::now();
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn time_for(&self, command: &[String]) -> Duration {
        let clone = if has_verb(command, &["reclone"]) {
            RECLONE_ALLOWANCE
        } else {
            Duration::ZERO
        };
        self.outage_limit() + clone
    }

    /// The status's messages, and the output of `explain`.
    pub(super) async fn diagnosis(&self) -> anyhow::Result<String> {
        let explanation = self.bed.plugin(&["explain", self.bed.group_name()]).await?;
        Ok(format!("{}\n{}", self.bed.group.latest().messages(), explanation.text))
    }

    /// The commands in `text`, after checking that none of them would lose writes needlessly.
    pub(super) async fn checked_advice(&mut self, text: &str) -> anyhow::Result<Vec<Command>> {
        if self.commands_in(text, None)?.is_empty() {
            return Ok(Vec::new());
        }
        let survey = self.survey().await;
        let commands = self.commands_in(text, survey.best_candidate().map(|site| site.name.as_str()))?;
        for command in &commands {
            self.record(survey.check_advice(command));
        }
        Ok(commands)
    }

    /// `preferred` is the site to use where a command leaves the choice to the administrator.
    pub(super) fn commands_in(&self, text: &str, preferred: Option<&str>) -> anyhow::Result<Vec<Command>> {
        let candidate = self.bed.site(Role::Candidate)?;
        let names = Names {
            group: self.bed.group_name(),
            sites: &self.bed.sites(),
            preferred_site: preferred.unwrap_or(&candidate),
        };
        Ok(advice::commands(text, &names))
    }

    fn is_out_of_service(&self, site: &str) -> bool {
        self.active
            .iter()
            .any(|active| active.site == site && active.step.action.disables_site())
    }

    pub(super) fn is_healthy(&self) -> anyhow::Result<bool> {
        let (group, primary) = (self.bed.group.latest(), self.bed.site(Role::Primary)?);
        let is_delayed = |site: &str| {
            let mut active = self.active.iter();
            active.any(|active| active.site == site && active.step.action == Action::SourceDelay)
        };
        let is_fine = |site: &String| {
            *site == primary || self.is_out_of_service(site) || is_delayed(site) || group.is_replicating(site)
        };
        Ok(!group.is_busy()
            && group.text("/status/activeSite") == Some(&primary)
            && self.bed.sites().iter().all(is_fine))
    }
}

pub(super) fn has_verb(command: &[String], verbs: &[&str]) -> bool {
    command.first().is_some_and(|verb| verbs.contains(&verb.as_str()))
}
