//! Damages the volume of a MySQL server: discards its unsynced writes, or all of its data.

use std::path::Path;

use crate::error::LabError;
use crate::files;
use crate::install::mysql_template;
use crate::lab::{Lab, run_blocking};
use crate::power;
use crate::process::{ProcessName, ProcessState};
use crate::servers::{mysql, mysql_setup};
use crate::state::MysqlNode;

impl Lab {
    /// Whether this process may mount loop devices.
    #[must_use]
    pub fn can_lose_power() -> bool {
        nix::unistd::geteuid().is_root() && Path::new("/dev/loop-control").exists()
    }

    /// Kills a site's server if it runs, and discards everything on its volume that was not synced. No other process may
    /// have a file open there.
    ///
    /// # Errors
    /// `Option` without [`crate::LabOptions::power_losses`]; otherwise if a command fails.
    pub async fn lose_power(&self, site: &str) -> Result<(), LabError> {
        let volume = self.site(site)?.volume().map(Path::to_owned);
        let volume = volume.ok_or_else(|| LabError::Option {
            option: "power_losses",
            reason: "a power loss needs it".to_owned(),
        })?;
        let name = ProcessName::mysql(site);
        if self.process_state(&name)? != ProcessState::Stopped {
            self.kill(&name).await?;
        }
        run_blocking(move || power::discard_unsynced(&volume)).await
    }

    /// Kills a site's server if it runs, and starts it on an empty data directory. Before it accepts connections, an init
    /// file creates the accounts, the schema `app` and, if `guarded`, the guard. The `server_id` stays the same.
    ///
    /// Returns the new `server_uuid`. [`Lab::site`] continues to show the first one.
    ///
    /// # Errors
    /// `Io` if the files cannot be replaced; otherwise as [`Lab::start`].
    pub async fn replace_data_dir(&self, site: &str, guarded: bool) -> Result<String, LabError> {
        let name = ProcessName::mysql(site);
        if self.process_state(&name)? != ProcessState::Stopped {
            self.kill(&name).await?;
        }
        let node = MysqlNode {
            server_uuid: mysql::random_uuid()?,
            ..self.site(site)?.clone()
        };
        let own = node.clone();
        run_blocking(move || {
            files::remove_all(&own.data_dir)?;
            mysql::unpack_data(&own, &mysql_template()?)
        })
        .await?;

        let init_file = node.config_file.with_file_name("init.sql");
        files::write_private(
            &init_file,
            mysql_setup::init_file(self.credentials(), guarded).as_bytes(),
        )?;
        let configuration = files::read_text(&node.config_file)?;
        let first_start = format!("{configuration}\ninit_file={}\n", init_file.display());
        files::write_private(&node.config_file, first_start.as_bytes())?;
        let started = self.start(&name).await;
        files::write_private(&node.config_file, configuration.as_bytes())?;
        started.map(|()| node.server_uuid)
    }
}
