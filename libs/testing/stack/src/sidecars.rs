//! The sidecars: one per server, each with its own key. They can be killed, paused and started individually.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_lab::ProcessName;
use bloodraven_types::names::{CONTROLLER_CERTIFICATE, sidecar_certificate};
use futures::future::try_join_all;
use nix::sys::signal::Signal;
use tokio::process::Command;

use crate::certificates;
use crate::error::StackError;
use crate::files;
use crate::lines;
use crate::logs::{self, LogLine};
use crate::options::StackOptions;
use crate::process::{self, Plan, Process};
use crate::program::Component;
use crate::stack::{FIRST_SIDECAR, Slot, Stack};

const REWIND_SCRIPT: &str = include_str!("../../../../bins/sidecar/rewind.sh");

impl Stack {
    /// Simulates a crash by killing a site's sidecar.
    ///
    /// # Errors
    /// If the sidecar is not running.
    pub async fn kill_sidecar(&self, site: &str) -> Result<(), StackError> {
        let process = self.sidecar_slots().get_mut(site).and_then(|slot| slot.process.take());
        let process = process.ok_or_else(not_running)?;
        tokio::task::spawn_blocking(move || process.kill())
            .await
            .map_err(|error| StackError::io("kill", Path::new(Component::Sidecar.name()), error.into()))
    }

    /// Sends `SIGTERM` to a site's sidecar, and waits for its exit.
    ///
    /// # Errors
    /// If the sidecar is not running, or does not exit cleanly.
    pub async fn stop_sidecar(&self, site: &str) -> Result<(), StackError> {
        let process = self.sidecar_slots().get_mut(site).and_then(|slot| slot.process.take());
        process.ok_or_else(not_running)?.stop().await
    }

    /// Starts a site's stopped sidecar. Does not wait for readiness, which depends on the server.
    ///
    /// # Errors
    /// If the sidecar fails to start.
    pub fn start_sidecar(&self, site: &str) -> Result<(), StackError> {
        let mut slots = self.sidecar_slots();
        let slot = slots.get_mut(site).ok_or_else(not_running)?;
        slot.process = Some(Process::start(&slot.plan)?);
        Ok(())
    }

    /// Restarts a site on a new volume, as after the deletion of its pod and its PersistentVolumeClaim. The server has its
    /// accounts and its old `server_id` but no data, and the sidecar has lost its state. Returns the new `server_uuid`.
    ///
    /// # Errors
    /// If the files cannot be replaced, or a process fails to start.
    pub async fn replace_volume(&self, site: &str) -> Result<String, StackError> {
        let is_running = self.sidecar_slots().get(site).map(|slot| slot.process.is_some());
        let has_sidecar = is_running.is_some();
        if is_running == Some(true) {
            self.kill_sidecar(site).await?;
        }
        let server_uuid = self.lab.replace_data_dir(site, has_sidecar).await?;
        let state = self.sidecar_state_dir(site);
        if state.exists() {
            std::fs::remove_dir_all(&state).map_err(|source| StackError::io("remove", &state, source))?;
        }
        if has_sidecar {
            self.start_sidecar(site)?;
        }
        Ok(server_uuid)
    }

    /// Kills a site's sidecar and server, and discards what they have not synced. Both stay stopped.
    ///
    /// # Errors
    /// If the sidecar is not running; otherwise as [`Lab::lose_power`](bloodraven_lab::Lab::lose_power).
    pub async fn lose_power(&self, site: &str) -> Result<(), StackError> {
        // A sidecar that saw its server exit would release the lease.
        self.kill_sidecar(site).await?;
        Ok(self.lab.lose_power(site).await?)
    }

    /// The command that runs `rewind.sh` for a site, without starting its server.
    ///
    /// # Errors
    /// If there is no such site.
    pub fn rewind_command(&self, site: &str) -> Result<Command, StackError> {
        let (node, mut command) = (self.lab.site(site)?, Command::new("sh"));
        command
            .args(["-c", REWIND_SCRIPT, "rewind.sh", "true"])
            .env("REWIND_RUN_DIR", node.socket.with_file_name(""))
            .env("REWIND_BINLOG_DIR", &node.data_dir)
            .kill_on_drop(true);
        Ok(command)
    }

    /// Starts a stopped server after `rewind.sh`, as the chart does. Returns whether its binary log was cut.
    ///
    /// # Errors
    /// If the script cannot be run, or the server fails to start.
    pub async fn start_server(&self, site: &str) -> Result<bool, StackError> {
        let output = self.rewind_command(site)?.output().await;
        let output = output.map_err(|source| StackError::io("run", Path::new("rewind.sh"), source))?;
        self.lab.start(&ProcessName::mysql(site)).await?;
        Ok(output.stderr.starts_with(b"rewind: truncated"))
    }

    /// Freezes a site's sidecar (`SIGSTOP`).
    ///
    /// # Errors
    /// If the sidecar is not running.
    pub fn pause_sidecar(&self, site: &str) -> Result<(), StackError> {
        self.signal_sidecar(site, Signal::SIGSTOP)
    }

    /// Resumes a frozen sidecar with `SIGCONT`.
    ///
    /// # Errors
    /// If the sidecar is not running.
    pub fn resume_sidecar(&self, site: &str) -> Result<(), StackError> {
        self.signal_sidecar(site, Signal::SIGCONT)
    }

    /// Fetches an admin endpoint from a sidecar and returns the status code and body.
    ///
    /// # Errors
    /// If the sidecar is not running or does not respond.
    pub async fn fetch_sidecar_admin(&self, site: &str, path: &str) -> Result<(u16, String), StackError> {
        process::get(self.sidecar_admin_address(site)?, path)
            .await
            .map_err(|source| StackError::io("read", Path::new(path), source))
    }

    /// Calls a site's `preStop` hook as the kubelet does, and returns whether it succeeded.
    ///
    /// # Errors
    /// If the sidecar is not running or does not respond within the grace period.
    pub async fn call_pre_stop_hook(&self, site: &str, grace_period: Duration) -> Result<bool, StackError> {
        let path = "/prestop";
        let response = process::get_within(self.sidecar_admin_address(site)?, path, grace_period).await;
        let (status, _) = response.map_err(|source| StackError::io("read", Path::new(path), source))?;
        Ok(status == 200)
    }

    /// The address of a sidecar's HTTP endpoints.
    ///
    /// # Errors
    /// If the sidecar is not running.
    pub fn sidecar_admin_address(&self, site: &str) -> Result<SocketAddr, StackError> {
        let slots = self.sidecar_slots();
        let process = slots.get(site).and_then(|slot| slot.process.as_ref());
        process.and_then(Process::admin_address).ok_or_else(not_running)
    }

    /// Every line that a site's sidecar has logged.
    #[must_use]
    pub fn sidecar_logs(&self, site: &str) -> Vec<LogLine> {
        let log = self.sidecar_slots().get(site).map(|slot| slot.plan.log.clone());
        log.map(|log| logs::read(Component::Sidecar, &log, 0))
            .unwrap_or_default()
    }

    /// Creates the stack's CA and the controllers' certificate.
    pub(crate) fn create_certificates(&self) -> Result<(), StackError> {
        certificates::create_ca(&self.keys())?;
        certificates::issue(&self.keys(), CONTROLLER_CERTIFICATE, certificates::FULL_LIFETIME).map(drop)
    }

    /// The configuration section that lets a controller query sidecars.
    pub(crate) fn sidecars_section(&self) -> String {
        let path = |name: &str| serde_json::Value::from(self.keys().join(name).to_string_lossy()).to_string();
        format!(
            "[sidecars]\ncertificate = {}\nkey = {}\nauthority = {}\n",
            path(&format!("{CONTROLLER_CERTIFICATE}.crt")),
            path(&format!("{CONTROLLER_CERTIFICATE}.key")),
            path("ca.crt")
        )
    }

    /// Rotates the certificate and key files of all sidecars and of the controllers. The new certificates expire after
    /// `good_for`, or outlive the stack if it is `None`.
    ///
    /// # Errors
    /// If a certificate cannot be issued.
    pub fn replace_certificates(&self, good_for: Option<Duration>) -> Result<(), StackError> {
        let sidecars = self.lab.sites().iter().map(|node| self.sidecar_name(&node.site));
        for name in sidecars.chain([CONTROLLER_CERTIFICATE.to_owned()]) {
            certificates::issue(&self.keys(), &name, good_for.unwrap_or(certificates::FULL_LIFETIME))?;
        }
        Ok(())
    }

    /// The directory in which a site's sidecar keeps its state.
    #[must_use]
    pub fn sidecar_state_dir(&self, site: &str) -> PathBuf {
        // In the chart, it shares the server's volume.
        let volume = self.lab.site(site).ok().and_then(|node| node.volume());
        volume.unwrap_or(&self.dir).join(format!("sidecar-{site}"))
    }

    fn sidecar_name(&self, site: &str) -> String {
        sidecar_certificate(&self.key, &site.into())
    }

    /// The directory of the certificates and keys, including the CA's `ca.crt` and `ca.key`.
    #[must_use]
    pub fn keys(&self) -> PathBuf {
        self.dir.join("keys")
    }

    /// Writes each sidecar's configuration, keys and certificates.
    pub(crate) fn plan_sidecars(&self, options: &StackOptions) -> Result<(), StackError> {
        let keys = self.keys();
        for node in self.lab.sites() {
            let site = &node.site;
            let own = certificates::issue(&keys, &self.sidecar_name(site), certificates::FULL_LIFETIME)?;
            let text = |value: &str| serde_json::Value::from(value).to_string();
            let path = |path: &Path| text(&path.to_string_lossy());
            let account = &self.lab.credentials().fence;
            let configuration = [
                format!("instance = {}\n", text(&format!("{}-{site}", Component::Sidecar))),
                format!(
                    "[kubernetes]\nkubeconfig = {}\nnamespace = {}\n",
                    path(&self.sidecar_kubeconfig(site)?),
                    text(&self.key.namespace)
                ),
                format!(
                    "[admin]\naddress = \"127.0.0.1:0\"\n[log]\nformat = \"json\"\nfilter = {}\n",
                    text(&options.log_filter)
                ),
                format!(
                    "[mysql]\nuser = {}\npassword = {}\n",
                    text(&account.user),
                    text(&account.password)
                ),
                format!("[sidecar]\ngroup = {}\nsite = {}\n", text(&self.key.name), text(site)),
                // The chart uses the socket, to which TLS does not apply.
                if options
                    .settings
                    .iter()
                    .any(|(_, key, _)| key.starts_with("sidecar.tls."))
                {
                    format!("host = {}\nport = {}\n", text(&node.host.to_string()), node.port)
                } else {
                    format!("socket = {}\n", path(&node.socket))
                },
                format!("pid-file = {}\n", path(&node.socket.with_extension("pid"))),
                format!("listen = {}\n", text(&format!("{}:{}", node.host, node.sidecar_port))),
                format!(
                    "certificate = {}\nkey = {}\nauthority = {}\n",
                    path(&own.certificate),
                    path(&own.key),
                    path(&own.ca_file)
                ),
                format!("state-dir = {}\n", path(&self.sidecar_state_dir(site))),
            ]
            .concat();
            let file = self.dir.join(lines::configuration_name(site));
            files::write_private(&file, &configuration)?;
            let mut arguments = vec![
                "--config".to_owned(),
                file.to_string_lossy().into_owned(),
                format!("--set=sidecar.binlog-index={}/binlog.index", node.data_dir.display()),
            ];
            if options.encrypted {
                arguments.extend(self.keyring_arguments(node));
            }
            let settings = options.settings.iter().filter(|(of, _, _)| *of == Component::Sidecar);
            for (_, key, value) in settings {
                arguments.extend(["--set".to_owned(), format!("{key}={value}")]);
            }
            let plan = Plan {
                program: Component::Sidecar,
                path: self.binary_dir.join(Component::Sidecar.name()),
                arguments,
                environment: self.clock_of_site(options, site)?,
                log: self.dir.join(format!("{}-{site}.log", Component::Sidecar)),
            };
            self.sidecar_slots().insert(site.clone(), Slot { plan, process: None });
        }
        Ok(())
    }

    /// The environment for a sidecar's private wall clock. Only the first site can have one.
    fn clock_of_site(&self, options: &StackOptions, site: &str) -> Result<Vec<(String, String)>, StackError> {
        let is_first = self.lab.sites().first().is_some_and(|first| first.site == site);
        if options.clocks && is_first {
            return Ok(self.lab.wall_clock(FIRST_SIDECAR)?.environment());
        }
        Ok(Vec::new())
    }

    /// The kubeconfig file for a site's sidecar.
    fn sidecar_kubeconfig(&self, site: &str) -> Result<PathBuf, StackError> {
        let original = self.lab.kubeconfig(Component::Sidecar.name())?;
        if let Some(network) = &self.network {
            return network.kubeconfig(&self.lab, &original, &self.dir);
        }
        match self.lines.as_ref().filter(|lines| lines.site() == site) {
            Some(lines) => lines.kubeconfig(&self.lab, &original, &self.dir),
            None => Ok(original),
        }
    }

    /// Starts every sidecar and waits until its lease path is healthy. Returns `false` if there are no sidecars.
    pub(crate) async fn start_sidecars(&self) -> Result<bool, StackError> {
        let group = self.read_group().await?;
        let plans: Vec<(String, Plan)> = {
            let slots = self.sidecar_slots();
            slots
                .iter()
                .filter(|(site, _)| group.site(&site.as_str().into()).is_some())
                .map(|(site, slot)| (site.clone(), slot.plan.clone()))
                .collect()
        };
        let started = try_join_all(plans.into_iter().map(async |(site, plan)| {
            let mut process = Process::start(&plan)?;
            process.await_ready().await?;
            Ok::<_, StackError>((site, process))
        }))
        .await?;
        let mut slots = self.sidecar_slots();
        for (site, process) in started {
            if let Some(slot) = slots.get_mut(&site) {
                slot.process = Some(process);
            }
        }
        Ok(!slots.is_empty())
    }

    fn signal_sidecar(&self, site: &str, signal: Signal) -> Result<(), StackError> {
        let slots = self.sidecar_slots();
        let process = slots.get(site).and_then(|slot| slot.process.as_ref());
        process.map(|process| process.signal(signal)).ok_or_else(not_running)
    }

    pub(crate) fn sidecar_slots(&self) -> MutexGuard<'_, BTreeMap<String, Slot>> {
        self.sidecars.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn not_running() -> StackError {
    StackError::State {
        program: Component::Sidecar,
        state: "is not running at that site",
    }
}
