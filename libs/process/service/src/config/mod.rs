//! Configuration loading for all components.
//!
//! ```text
//! defaults ─► file (TOML) ─► environment (BLOODRAVEN_…) ─► flags ─► derive ─► validate ─► the config struct
//!                                                                  all problems, reported together ─► exit 64
//! ```
//!
//! - Keys are kebab-case and dotted: `mysql.connect-timeout`. Set one as `connect-timeout = "3s"` under `[mysql]` in
//!   the file, as `BLOODRAVEN_MYSQL__CONNECT_TIMEOUT=3s`, or with `--set mysql.connect-timeout=3s`.
//! - A component's struct derives `Serialize` and `Deserialize` with `#[serde(default, rename_all = "kebab-case")]`,
//!   flattens [`CommonConfig`] and implements [`Config`]. Its defaults define the known keys, and any other key is
//!   rejected. An empty map in the defaults accepts any key below it.
//! - Durations need a unit ([`duration`]). Secrets use [`Secret`].

mod common;
pub mod duration;
mod load;
mod mysql;
mod policy;
mod problems;
mod secret;
mod secret_file;
mod show;
mod sources;

pub use common::{AdminConfig, BusConfig, CommonConfig, KubernetesConfig, LogConfig, LogFormat};
pub use load::{Loaded, load};
pub use mysql::{MysqlConfig, MysqlTlsConfig, ReplicationTlsConfig};
pub use policy::PolicyConfig;
pub use problems::{ConfigErrors, Origin, Problem, Problems};
pub use secret::{REDACTED, Secret};
pub use sources::{Setting, Sources};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A component's configuration struct.
pub trait Config: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The shared sections.
    fn common(&self) -> &CommonConfig;

    /// The shared sections, for the loader.
    fn common_mut(&mut self) -> &mut CommonConfig;

    /// Validates the component's own keys and requires the shared keys that it needs.
    fn validate(&self, problems: &mut Problems) {
        let _ = problems;
    }
}

/// For components that have only the shared keys.
impl Config for CommonConfig {
    fn common(&self) -> &CommonConfig {
        self
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        self
    }
}

/// Prefix of all Bloodraven environment variables.
const VARIABLE_PREFIX: &str = "BLOODRAVEN_";

/// The environment variable that sets `key`.
fn variable_name(key: &str) -> String {
    format!(
        "{VARIABLE_PREFIX}{}",
        key.replace('.', "__").replace('-', "_").to_uppercase()
    )
}
