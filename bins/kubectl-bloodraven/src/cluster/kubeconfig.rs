//! Loads the kubeconfig, which selects the API server and the user.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use clap::Args;
use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};

use crate::values::parse_namespace;

/// Selects the API server and the namespace.
#[derive(Debug, Args)]
pub(crate) struct Cluster {
    /// Path to the kubeconfig file. Default: $KUBECONFIG, or ~/.kube/config.
    #[arg(long, global = true)]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use.
    #[arg(long, global = true)]
    pub(crate) context: Option<String>,
    /// Namespace of the group. Default: the namespace of the context.
    #[arg(long, short, global = true, value_parser = parse_namespace)]
    pub(crate) namespace: Option<String>,
}

/// Builds the client configuration from the arguments, the environment and the kubeconfig file.
pub(crate) async fn load_config(cluster: &Cluster) -> anyhow::Result<Config> {
    let options = KubeConfigOptions {
        context: cluster.context.clone(),
        ..KubeConfigOptions::default()
    };
    if let Some(path) = &cluster.kubeconfig {
        return load_file(path, &options).await;
    }
    if cluster.context.is_none()
        && let Ok(config) = Config::infer().await
    {
        return Ok(config);
    }
    if let Some(missing) = missing_kubeconfig_message() {
        bail!(missing);
    }
    let file = Kubeconfig::read().context("reading the kubeconfig")?;
    select_context(file, &options).await
}

async fn load_file(path: &Path, options: &KubeConfigOptions) -> anyhow::Result<Config> {
    if !path.exists() {
        bail!("kubeconfig file not found at {} (from --kubeconfig)", path.display());
    }
    let file = Kubeconfig::read_from(path).with_context(|| format!("reading {}", path.display()))?;
    select_context(file, options).await
}

/// Selects the requested or current context.
async fn select_context(file: Kubeconfig, options: &KubeConfigOptions) -> anyhow::Result<Config> {
    let names: Vec<String> = file.contexts.iter().map(|context| context.name.clone()).collect();
    let available = if names.is_empty() {
        "no contexts are defined".to_owned()
    } else {
        format!("available: {}", names.join(", "))
    };
    let config = Config::from_custom_kubeconfig(file, options).await;
    config.map_err(|error| {
        if let KubeconfigError::LoadContext(name) = &error {
            anyhow!("the kubeconfig has no context {name:?} ({available})")
        } else if matches!(error, KubeconfigError::CurrentContextNotSet) {
            anyhow!("the kubeconfig has no current context; select one with --context ({available})")
        } else {
            anyhow!(error)
        }
    })
}

/// An error message if no kubeconfig file exists where kubectl looks for one.
fn missing_kubeconfig_message() -> Option<String> {
    let named = std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty());
    let (paths, place) = match &named {
        Some(paths) => (std::env::split_paths(paths).collect(), "from KUBECONFIG"),
        None => (vec![std::env::home_dir()?.join(".kube/config")], "the default path"),
    };
    let shown: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    (!paths.iter().any(|path| path.is_file())).then(|| {
        let shown = shown.join(", ");
        format!("kubeconfig file not found at {shown} ({place}); set --kubeconfig or KUBECONFIG")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error for a missing context lists the available ones.
    #[tokio::test]
    async fn contexts_are_named() {
        let named = |context: Option<&str>| KubeConfigOptions {
            context: context.map(str::to_owned),
            ..KubeConfigOptions::default()
        };
        let file =
            "contexts: [{name: staging, context: {cluster: a, user: b}}, {name: live, context: {cluster: a, user: b}}]";
        for (text, context, expected) in [
            (file, Some("prod"), "no context \"prod\" (available: staging, live)"),
            (file, None, "select one with --context (available: staging, live)"),
            ("{}", None, "select one with --context (no contexts are defined)"),
        ] {
            let file = Kubeconfig::from_yaml(text).unwrap();
            let refused = select_context(file, &named(context)).await.unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
