//! The command line shared by all components. Common keys have their own flag, and `--set` sets any key.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Command, FromArgMatches};

use crate::config::{LogFormat, Setting, Sources};

/// Flags shared by all binaries. Flatten them into your own parser, or let [`crate::Service`] parse them.
#[derive(Args, Clone, Debug, Default)]
pub struct CommonArgs {
    /// Configuration file (TOML); also BLOODRAVEN_CONFIG
    #[arg(long, value_name = "PATH")]
    pub config: Option<PathBuf>,

    /// Log format
    #[arg(long, value_enum)]
    pub log_format: Option<LogFormat>,

    /// Log filter, such as info,bloodraven_fencer=debug
    #[arg(long, value_name = "DIRECTIVES")]
    pub log_filter: Option<String>,

    /// Address of the probe and metrics endpoints
    #[arg(long, value_name = "ADDRESS")]
    pub admin_address: Option<SocketAddr>,

    /// Kubeconfig file; default: the pod's service account
    #[arg(long, value_name = "PATH")]
    pub kubeconfig: Option<PathBuf>,

    /// Manage groups in this namespace only; default: all namespaces
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// URL of a NATS server; repeatable
    #[arg(long = "bus-url", value_name = "URL")]
    pub bus_urls: Vec<String>,

    /// Set any configuration key, such as mysql.connect-timeout=3s; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    pub settings: Vec<(String, String)>,

    /// Print the effective configuration with the origin of each value, secrets redacted, and exit
    #[arg(long)]
    pub print_config: bool,
}

impl CommonArgs {
    /// Adds the configuration file and the flags to `sources`.
    pub fn add_to(&self, sources: &mut Sources) {
        sources.file.clone_from(&self.config);
        let path = |path: &PathBuf| path.to_string_lossy().into_owned();
        let format = self.log_format.map(|format| match format {
            LogFormat::Json => "json".to_owned(),
            LogFormat::Text => "text".to_owned(),
        });
        for (flag, key, text) in [
            ("--log-format", "log.format", format),
            ("--log-filter", "log.filter", self.log_filter.clone()),
            (
                "--admin-address",
                "admin.address",
                self.admin_address.map(|address| address.to_string()),
            ),
            (
                "--kubeconfig",
                "kubernetes.kubeconfig",
                self.kubeconfig.as_ref().map(path),
            ),
            ("--namespace", "kubernetes.namespace", self.namespace.clone()),
        ] {
            sources
                .flags
                .extend(text.map(|text| Setting::from_flag(flag, key, &text)));
        }
        if !self.bus_urls.is_empty() {
            sources
                .flags
                .push(Setting::list_from_flag("--bus-url", "bus.urls", &self.bus_urls));
        }
        sources.flags.extend(
            self.settings
                .iter()
                .map(|(key, text)| Setting::from_flag("--set", key, text)),
        );
    }
}

/// Parses a command line that has only the shared flags.
///
/// # Errors
///
/// Returns clap's error, which also carries the output of `--help` and `--version`.
pub(crate) fn parse(
    name: &'static str,
    version: &'static str,
    purpose: &'static str,
    args: Vec<OsString>,
) -> Result<CommonArgs, clap::Error> {
    // Add the flags first, or their doc comment would overwrite the description.
    let flags = CommonArgs::augment_args(Command::new(name));
    let command = flags.version(version).about(purpose).after_help(
        "Every configuration key can be set in the file, as an environment variable \
         (mysql.connect-timeout is BLOODRAVEN_MYSQL__CONNECT_TIMEOUT) or with --set, in increasing order of precedence.",
    );
    CommonArgs::from_arg_matches(&command.try_get_matches_from(args)?)
}

fn parse_key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.to_owned())),
        Some(_) | None => Err("expected KEY=VALUE".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    /// The help starts with the component's purpose.
    #[test]
    fn help_names_the_purpose() {
        for flag in ["-h", "--help"] {
            let help = super::parse("fencer", "1", "Fences a site", vec!["fencer".into(), flag.into()]).unwrap_err();
            assert!(help.to_string().starts_with("Fences a site\n"), "{help}");
        }
    }
}
