//! Maintenance on a running group: planned failovers, evictions, deletions and rollouts.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::client::{Client, capture_stdout};

/// The name of the group and of its Helm release.
pub(super) const GROUP: &str = "orders";
/// How long to wait for every site to replicate from the primary, after installation or a restart.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// The progress lines of a rollout after which it is killed. Each pod and the failover have one or two.
const ROLLOUT_STEPS: [&str; 3] = ["restarting", "failing over", "phase:"];

/// The group under test.
#[derive(Clone, Copy)]
pub(super) struct Group<'a>(pub(super) &'a Client);

impl Group<'_> {
    /// Evicts the primary's pod as `kubectl drain` does, and checks that the disruption budget protects the other
    /// sites meanwhile.
    pub(super) fn evict_primary(self) -> anyhow::Result<()> {
        let (primary, other) = (self.primary()?, self.replica()?);
        let budget = [
            "get",
            "poddisruptionbudget",
            &format!("mysql-{GROUP}"),
            "-o=jsonpath={.status.disruptionsAllowed}",
        ];
        let what = "the disruption budget to allow an eviction";
        self.0
            .wait_until(what, READY_TIMEOUT, &budget, |allowed| allowed == "1")?;
        self.expect_one_planned_failover(|| {
            self.evict(&primary)?;
            match self.evict(&other) {
                Err(error) if error.to_string().contains("TooManyRequests") => {}
                Err(error) => return Err(error),
                Ok(()) => bail!("the disruption budget let {other} be evicted together with {primary}"),
            }
            let uid = [
                "get",
                "pod",
                &pod(&primary),
                "-o=jsonpath={.metadata.deletionTimestamp}",
            ];
            self.0
                .wait_until("the pod to be replaced", READY_TIMEOUT, &uid, str::is_empty)
        })
    }

    /// Deletes the primary's pod.
    pub(super) fn delete_primary(self) -> anyhow::Result<()> {
        self.expect_one_planned_failover(|| self.0.kubectl(&["delete", "pod", &pod(&self.primary()?)]))
    }

    /// Kills the primary's mysqld, and waits for the emergency failover.
    pub(super) fn kill_primary(self) -> anyhow::Result<()> {
        let primary = self.primary()?;
        self.lose_primary(|| self.kill_mysqld(&primary))
    }

    pub(super) fn kill_mysqld(self, site: &str) -> anyhow::Result<String> {
        self.run_script(site, "kill -9 $(cat /run/mysqld/mysqld.pid)")
    }

    /// Sends `SIGTERM` to the primary's mysqld, without the `preStop` hook. Checks that the shutdown library disconnects the clients
    /// but not the replicas, and that the server stops cleanly.
    pub(super) fn terminate_primary(self) -> anyhow::Result<()> {
        let primary = self.primary()?;
        let maps = self.run_script(&primary, "cat /proc/$(cat /run/mysqld/mysqld.pid)/maps")?;
        ensure!(
            maps.contains("libbloodraven_shutdown.so"),
            "mysqld has not loaded the shutdown library"
        );
        self.run_script(&primary, "cat /run/mysqld/mysqld.sock.protected")?;
        let replicas = self.field("{.spec.sites[*].name}")?.split_whitespace().count() - 1;
        // A reclone restarts the server again, so the end of this run is read before the server rejoins.
        let (name, mut end) = (pod(&primary), None);
        let status = |field: &str| format!("-o=jsonpath={{.status.containerStatuses[?(@.name=='mysql')].{field}}}");
        let restarts = ["get", "pod", &name, &status("restartCount")];
        let before = self.0.kubectl(&restarts)?;
        self.lose_primary(|| {
            let sent = self.run_script(&primary, "kill -TERM $(cat /run/mysqld/mysqld.pid)");
            self.0
                .wait_until("mysqld to restart", READY_TIMEOUT, &restarts, |count| count != before)?;
            end = Some((
                self.0
                    .kubectl(&["get", "pod", &name, &status("lastState.terminated.exitCode")])?,
                self.0.kubectl(&["logs", &name, "--container=mysql", "--previous"])?,
            ));
            sent
        })?;
        let (exit_code, log) = end.context("reading the log of the stopped server")?;
        let spared = format!("before the shutdown, and kept {replicas} of replicas");
        ensure!(
            exit_code == "0" && log.contains(&spared) && log.contains("Shutdown complete"),
            "expected a clean shutdown with {spared:?}, but mysqld exited with {exit_code}:\n{log}"
        );
        Ok(())
    }

    /// Runs a script in a site's MySQL container. The sidecar's image has no shell.
    fn run_script(self, site: &str, script: &str) -> anyhow::Result<String> {
        self.0
            .kubectl(&["exec", &pod(site), "--container=mysql", "--", "/bin/sh", "-c", script])
    }

    /// Waits for the emergency failover that `kill` causes, and for the former primary.
    pub(super) fn lose_primary(self, kill: impl FnOnce() -> anyhow::Result<String>) -> anyhow::Result<()> {
        let before = self.field("{.status.emergency.runID}")?;
        let site = self.primary()?;
        // The shell in the MySQL container may die with the container.
        let killed = kill();
        self.wait_for("{.status.emergency.runID}", |run| run != before)
            .with_context(|| format!("the result of the kill was {killed:?}"))?;
        self.wait_for("{.status.emergency.result.outcome}", |outcome| !outcome.is_empty())?;
        // A server that restarts quickly can keep its role.
        if !["", site.as_str()].contains(&self.field("{.status.emergency.targetSite}")?.as_str()) {
            self.reclone_if_diverged(&site)?;
        }
        self.wait_until_ready()
    }

    /// Waits for a former primary, and discards a tail that the group leaves to an administrator.
    pub(super) fn reclone_if_diverged(self, site: &str) -> anyhow::Result<()> {
        let fields =
            ["divergentGtid", "replicating"].map(|name| format!("{{.status.sites[?(@.name=='{site}')].{name}}}"));
        let is_back = |found: &str| found == "true" || found.contains(':');
        let found = self.wait_for(&fields.concat(), is_back)?;
        let policy = "{.spec.durability}/{.spec.replication.rejoin}";
        if let Some((server, _)) = found.split_once(':')
            && !["/", "/Automatic", "SemiSync/Automatic"].contains(&self.field(policy)?.as_str())
        {
            capture_stdout(&mut self.0.plugin(&["reclone", GROUP, site, "--gtid-prefix", server]))?;
        }
        Ok(())
    }

    /// Runs `kubectl bloodraven rollout`, kills it after each new step, and runs it again until it completes.
    pub(super) fn roll_out(self) -> anyhow::Result<()> {
        // A rollout that is killed between two lines can leave its claim behind.
        let claim = ["claim", GROUP, "--kind=update", "--owner=killed-rollout", "--ttl=10s"];
        capture_stdout(&mut self.0.plugin(&claim))?;
        let mut steps = BTreeSet::new();
        self.expect_one_planned_failover(|| {
            while !self.roll_out_until_new_step(&mut steps)? {}
            Ok(String::new())
        })?;
        let sites = self.field("{.spec.sites[*].name}")?.split_whitespace().count();
        ensure!(
            steps.len() == sites + 2,
            "expected one restart for each of {sites} sites and one failover, but the steps were {steps:?}"
        );
        Ok(())
    }

    /// Returns whether the rollout completed.
    pub(super) fn roll_out_until_new_step(self, steps: &mut BTreeSet<String>) -> anyhow::Result<bool> {
        let mut command = self.0.plugin(&["rollout", GROUP, "--timeout=5m"]);
        let mut rollout = command.stdout(Stdio::piped()).spawn().context("starting the rollout")?;
        let output = rollout.stdout.take().context("reading the rollout's output")?;
        for line in BufReader::new(output).lines() {
            let line = line?;
            let text = line.split_once("] ").map_or("", |(_, text)| text);
            let step = ROLLOUT_STEPS.iter().find(|step| text.starts_with(**step));
            // Restarts differ by their pod. The failover's other lines all count as one step.
            let step = step.map(|step| if *step == "restarting" { text } else { *step });
            if step.is_some_and(|step| steps.insert(step.to_owned())) {
                rollout.kill()?;
                rollout.wait()?;
                return Ok(false);
            }
        }
        let status = rollout.wait()?;
        ensure!(
            status.success(),
            "the rollout failed with {status}\n{}",
            self.0.diagnostics()
        );
        Ok(true)
    }

    /// Runs `doctor` and a rollout as `root`, which `doctor` uses through the ports that it forwards.
    pub(super) fn inspect_as_root(self) -> anyhow::Result<String> {
        for verb in ["doctor", "rollout"] {
            let (has_succeeded, output) = self.run_as_root(verb)?;
            ensure!(has_succeeded, "{verb} failed: {output}");
        }
        Ok(String::new())
    }

    /// Returns whether a verb of the plugin has succeeded, and its output.
    pub(super) fn run_as_root(self, verb: &str) -> anyhow::Result<(bool, String)> {
        let secret = self.0.kubectl(&[
            "get",
            "pod",
            &pod(&self.primary()?),
            "-o=jsonpath={.spec.volumes[?(@.name=='accounts')].secret.secretName}",
        ])?;
        let template = r#"-o=go-template={{index .data "root-password" | base64decode}}"#;
        let password = self.0.kubectl(&["get", "secret", &secret, template])?;
        let (input, mut pipe) = std::io::pipe().context("creating a pipe")?;
        pipe.write_all(password.as_bytes())?;
        drop(pipe);
        let arguments = [verb, GROUP, "--user=root", "--password-file=/dev/stdin"];
        let output = self.0.plugin(&arguments).stdin(input).output()?;
        Ok((
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        ))
    }

    /// Checks that `action` moves the primary by exactly one planned failover, and by no emergency failover.
    pub(super) fn expect_one_planned_failover(
        self,
        action: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        let state = || {
            let generation: u64 = self.field("{.status.topologyGeneration}")?.parse().unwrap_or(0);
            anyhow::Ok((generation, self.field("{.status.emergency.runID}")?))
        };
        let source = self.primary()?;
        let (generation, emergency) = state()?;
        action()?;
        let run = self.field("{.status.plannedFailover.result.outcome} from {.status.plannedFailover.sourceSite}")?;
        if run != format!("Succeeded from {source}") {
            let message = self.field("{.status.plannedFailover.message}")?;
            bail!("no planned failover from {source} succeeded; the last one is {run:?}: {message}");
        }
        self.wait_for("{.status.activeSite}", |site| !site.is_empty() && site != source)?;
        self.wait_until_ready()?;
        ensure!(
            state()? == (generation + 1, emergency),
            "the primary did not move by exactly one planned failover: {}",
            self.field("{.status}")?
        );
        Ok(())
    }

    fn evict(self, site: &str) -> anyhow::Result<()> {
        let path = format!(
            "--raw=/api/v1/namespaces/{}/pods/{}/eviction",
            self.0.namespace,
            pod(site)
        );
        let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod(site) } });
        self.0.send(&["create", &path], &eviction).map(drop)
    }

    /// Waits until the group and all its pods are ready.
    pub(super) fn wait_until_ready(self) -> anyhow::Result<()> {
        let sites = self.field("{.spec.sites[*].name}")?;
        for site in sites.split_whitespace() {
            let condition = "-o=jsonpath={.status.conditions[?(@.type=='Ready')].status}";
            let arguments = ["get", "pod", &pod(site), condition];
            self.0
                .wait_until("a pod to be ready", READY_TIMEOUT, &arguments, |ready| ready == "True")?;
        }
        self.wait_for("{.status.conditions[?(@.type=='Ready')].status}", |ready| {
            ready == "True"
        })
        .map(drop)
    }

    /// Returns the primary, as soon as there is one.
    pub(super) fn primary(self) -> anyhow::Result<String> {
        self.wait_for("{.status.activeSite}", |site| !site.is_empty())
    }

    /// Returns the last site that is not the primary.
    pub(super) fn replica(self) -> anyhow::Result<String> {
        let (primary, sites) = (self.primary()?, self.field("{.spec.sites[*].name}")?);
        let replica = sites.split_whitespace().rfind(|site| *site != primary);
        replica.map(str::to_owned).context("the group has only one site")
    }

    /// Waits until the primary's commits are verified to wait for a replica.
    pub(super) fn wait_until_protected(self) -> anyhow::Result<()> {
        let servers = "{.status.semiSync.inForce.serverUUID} {.status.sites[?(@.state=='writable')].serverUUID}";
        self.wait_for(servers, |found| {
            found
                .split_once(' ')
                .is_some_and(|(in_force, primary)| !primary.is_empty() && in_force == primary)
        })
        .map(drop)
    }

    /// Applies a JSON merge patch.
    pub(super) fn patch(self, patch: &Value) -> anyhow::Result<()> {
        let patch = patch.to_string();
        self.0
            .kubectl(&["patch", "mysqlfailovergroup", GROUP, "--type=merge", "--patch", &patch])
            .map(drop)
    }

    /// Waits until a JSONPath expression on the group satisfies `condition`.
    pub(super) fn wait_for(self, path: &str, condition: impl Fn(&str) -> bool) -> anyhow::Result<String> {
        let arguments = ["get", "mysqlfailovergroup", GROUP, &format!("-o=jsonpath={path}")];
        self.0.wait_until(path, READY_TIMEOUT, &arguments, condition)
    }

    pub(super) fn field(self, path: &str) -> anyhow::Result<String> {
        self.0
            .kubectl(&["get", "mysqlfailovergroup", GROUP, &format!("-o=jsonpath={path}")])
    }
}

/// The name of a site's pod.
pub(super) fn pod(site: &str) -> String {
    format!("mysql-{GROUP}-{site}-0")
}
