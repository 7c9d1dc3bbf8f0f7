//! `shell`: opens the `mysql` client as root in a server's pod.
//!
//! kubectl does the attaching, because it handles the terminal. The password never leaves the pod.

use std::io::IsTerminal as _;
use std::process::Command;

use anyhow::Context as _;
use bloodraven_group::primary;
use bloodraven_types::{Group, SiteName, kubectl, plugin};
use clap::Args;

use crate::cluster::api::ApiServer;
use crate::cluster::kubeconfig::Cluster;
use crate::cluster::pods::{self, Pod};
use crate::output::exit::{self, report_error};
use crate::values::parse_group;

/// Passes the password in the environment, where a process list does not show it, and the script's arguments to the client.
const ROOT_CLIENT: &str = r#"MYSQL_PWD=$(cat /etc/mysql-accounts/root-password) exec mysql --no-defaults --user=root \
    --socket=/run/mysqld/mysqld.sock --default-character-set=utf8mb4 "$@""#;

/// `shell`.
#[derive(Debug, Args)]
pub(crate) struct Shell {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Site whose server to use. Default: the primary.
    pub(crate) site: Option<String>,
    /// Arguments for the mysql client, such as a database or --execute.
    #[arg(last = true, value_name = "ARGUMENT")]
    pub(crate) client_arguments: Vec<String>,
}

/// Runs the client and returns its exit code.
pub(crate) async fn run(server: &ApiServer, cluster: &Cluster, options: &Shell) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let name = options.site.as_deref().map(SiteName::new);
    let Some(name) = name.as_ref().or_else(|| primary::published(&group)) else {
        let explain = plugin!(group.key, "explain");
        let problem = format!(
            "the group has no primary; name one of its sites ({}), or see: {explain}",
            list_sites(&group)
        );
        return Ok(report_error(exit::UNAVAILABLE, &problem));
    };
    let Some(site) = group.site(name) else {
        let problem = format!(
            "\"{name}\" is not a site of {}; its sites are {}",
            group.key,
            list_sites(&group)
        );
        return Ok(report_error(exit::USAGE, &problem));
    };
    let pods = pods::site_pods(server, &group, name, "mysql", &site.pod_selector).await?;
    let Some(pod) = pods.iter().find(|pod| pod.is_from_chart()).map(Pod::name) else {
        let problem = format!(
            "site {name} has no pod of the mysql-group chart ({}); connect to an adopted server at {}:{} with your own account",
            kubectl!(group.key.namespace, "get", "pods"),
            site.host,
            site.port
        );
        return Ok(report_error(exit::UNAVAILABLE, &problem));
    };
    let mut command = Command::new("kubectl");
    if let Some(path) = &cluster.kubeconfig {
        command.arg("--kubeconfig").arg(path);
    }
    command.args(cluster.context.iter().map(|context| format!("--context={context}")));
    command.args([
        "--namespace",
        &group.key.namespace,
        "exec",
        &pod,
        "--container=mysql",
        "--stdin",
    ]);
    // A terminal would add carriage returns to redirected output.
    let is_interactive = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    command.args(is_interactive.then_some("--tty"));
    let prompt = format!("--prompt={} at {name}> ", group.key);
    command.args(["--", "sh", "-c", ROOT_CLIENT, "mysql", &prompt]);
    let status = command.args(&options.client_arguments).status();
    let code = status.context("running kubectl, which must be in PATH")?.code();
    Ok(code.and_then(|code| code.try_into().ok()).unwrap_or(exit::UNAVAILABLE))
}

fn list_sites(group: &Group) -> String {
    Vec::from_iter(group.spec.sites.iter().map(|site| site.name.as_str())).join(", ")
}
