//! Configuration types for controllers that need only the shared settings.

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_ports::Clock;
use bloodraven_service::config::{CommonConfig, Config, Problems};
use bloodraven_sidecar_api::{Credentials, Identity, IdentityError, SidecarClient};
use serde::{Deserialize, Serialize};

/// How long a sidecar may take to respond to a controller.
const SIDECAR_TIMEOUT: Duration = Duration::from_secs(1);

/// The configuration of a controller that opens no database sessions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct BusOnlyConfig {
    #[serde(flatten)]
    common: CommonConfig,
}

/// The configuration of a controller that opens database sessions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct DatabaseConfig {
    #[serde(flatten)]
    common: CommonConfig,
    /// This controller's client identity for the sidecars. Without it, a site counts as ready for a write lease only
    /// if its group has `spec.credentials.sidecarsSecret`.
    pub sidecars: SidecarsConfig,
}

/// `sidecars`: the controllers' client certificate, issued for `controller.bloodraven`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct SidecarsConfig {
    /// The certificate (PEM).
    pub certificate: Option<PathBuf>,
    /// The certificate's private key (PEM).
    pub key: Option<PathBuf>,
    /// The CA certificate of all sidecars and controllers (PEM).
    pub authority: Option<PathBuf>,
}

impl SidecarsConfig {
    /// Creates this controller's client for the sidecars.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn client(&self, clock: impl Clock) -> Result<SidecarClient, IdentityError> {
        match (&self.certificate, &self.key, &self.authority) {
            (Some(certificate), Some(key), Some(authority)) => {
                let identity = Identity {
                    certificate: certificate.clone(),
                    key: key.clone(),
                    ca_file: authority.clone(),
                };
                let credentials = Credentials::load_and_watch(&identity, clock)?;
                Ok(SidecarClient::new(credentials, None, SIDECAR_TIMEOUT))
            }
            (_, _, _) => Ok(SidecarClient::without_identity(SIDECAR_TIMEOUT)),
        }
    }
}

impl Config for BusOnlyConfig {
    fn common(&self) -> &CommonConfig {
        &self.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.common
    }

    fn validate(&self, _: &mut Problems) {}
}

impl Config for DatabaseConfig {
    fn common(&self) -> &CommonConfig {
        &self.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.common
    }

    fn validate(&self, problems: &mut Problems) {
        self.common.mysql.require_admin(problems);
        self.common.mysql.require_replication(problems);
        let own = &self.sidecars;
        let given = [&own.certificate, &own.key, &own.authority].map(Option::is_some);
        if given.contains(&true) {
            problems.require("sidecars.certificate", own.certificate.is_some());
            problems.require("sidecars.key", own.key.is_some());
            problems.require("sidecars.authority", own.authority.is_some());
        }
    }
}
