//! NATS servers: a cluster with JetStream that syncs every write to disk before it acknowledges it.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use crate::error::LabError;
use crate::files;
use crate::http;
use crate::install::nats_server;
use crate::options::LabOptions;
use crate::ports::PortPlan;
use crate::process::{ProcessName, ProcessSpec};
use crate::state::{Credentials, NatsNode};

/// The smallest cluster size at which a replicated stream survives the loss of one server.
pub(crate) const SERVERS: u8 = 3;
/// Name of the configuration file in each server's directory.
const CONFIG_FILE: &str = "nats.conf";
/// Raises the server's authentication timeout. A client waits two seconds for a server and then silently tries the
/// next. The server's default is also two seconds, so on a stalled machine both expire together and the client logs the
/// server's rejection as an error.
const LOGIN_TIMEOUT: &str = "authorization { timeout: 60,";

/// Plans all servers of the cluster and writes their configuration.
pub(crate) fn plan(
    lab_dir: &Path,
    options: &LabOptions,
    credentials: &Credentials,
    authorization: Option<&str>,
    ports: &mut PortPlan,
) -> Result<Vec<(NatsNode, ProcessSpec)>, LabError> {
    let program = nats_server()?;
    let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let mut nodes = Vec::new();
    let servers = if options.single_nats { 1 } else { SERVERS };
    for number in 1..=servers {
        let name = ProcessName::Nats(number);
        nodes.push(NatsNode {
            number,
            host,
            port: ports.take(&name.to_string(), host)?,
            cluster_port: ports.take(&format!("{name}-cluster"), host)?,
            monitoring_port: ports.take(&format!("{name}-monitoring"), host)?,
            log: lab_dir.join(name.to_string()).join("nats.log"),
        });
    }
    let routes: Vec<String> = nodes
        .iter()
        .map(|node| format!("nats-route://{}:{}", node.host, node.cluster_port))
        .collect();
    let mut planned = Vec::new();
    for node in nodes {
        let name = ProcessName::Nats(node.number);
        let dir = lab_dir.join(name.to_string());
        files::create_private_dir(&dir).map_err(|source| LabError::io("create", &dir, source))?;
        let config = dir.join(CONFIG_FILE);
        let text = configuration(&node, &options.name, &dir, &routes) + &accounts(credentials, authorization);
        files::write_private(&config, text.as_bytes())?;
        let listening = [
            ("client".to_owned(), node.address()),
            ("monitoring".to_owned(), node.monitoring_address()),
        ];
        let spec = ProcessSpec {
            name,
            program: program.clone(),
            args: vec!["--config".to_owned(), config.display().to_string()],
            log: node.log.clone(),
            ports: listening.into(),
            stale_files: Vec::new(),
            dir,
        };
        planned.push((node, spec));
    }
    Ok(planned)
}

/// Whether the server accepts clients. JetStream also needs the other servers.
pub(crate) async fn is_ready(node: &NatsNode) -> bool {
    http::get(node.monitoring_address(), "/healthz?js-server-only=true")
        .await
        .is_some_and(|(status, _)| status == 200)
}

/// Whether the cluster has elected a JetStream meta leader, which is required to create streams.
pub(crate) async fn has_meta_leader(node: &NatsNode) -> bool {
    let Some((200, body)) = http::get(node.monitoring_address(), "/jsz").await else {
        return false;
    };
    let Ok(json) = serde_json::from_str::<serde_json::Value>(&body) else {
        return false;
    };
    let cluster = json.get("meta_cluster");
    let leader = cluster
        .and_then(|cluster| cluster.get("leader"))
        .and_then(serde_json::Value::as_str);
    let size = cluster
        .and_then(|cluster| cluster.get("cluster_size"))
        .and_then(serde_json::Value::as_u64);
    leader.is_some_and(|name| !name.is_empty()) && size == Some(u64::from(SERVERS))
}

fn configuration(node: &NatsNode, lab_name: &str, dir: &Path, routes: &[String]) -> String {
    let server = format!(
        "server_name: n{number}\nlisten: {client}\nhttp: {monitoring}\nlog_file: \"{log}\"\n\
         jetstream {{ store_dir: \"{store}\", max_mem: 64MB, max_file: 1GB, sync_interval: always }}\n",
        number = node.number,
        client = node.address(),
        monitoring = node.monitoring_address(),
        log = node.log.display(),
        store = dir.join("jetstream").display(),
    );
    // A single-server JetStream cluster would wait forever for a second server.
    if routes.len() == 1 {
        return server;
    }
    format!(
        "{server}cluster {{ name: \"{lab_name}\", listen: {host}:{cluster_port}, no_advertise: true, routes: [ {routes} ] }}\n",
        host = node.host,
        cluster_port = node.cluster_port,
        routes = routes.join(", "),
    )
}

/// The account configuration: either the controllers' account, or an `authorization` block and its passwords.
fn accounts(credentials: &Credentials, authorization: Option<&str>) -> String {
    let user = |account: &crate::state::Account| {
        format!("{{ user: \"{}\", password: \"{}\" }}", account.user, account.password)
    };
    let system = format!("$SYS {{ users: [ {} ] }}", user(&credentials.nats_system));
    let Some(authorization) = authorization else {
        let controllers = user(&credentials.nats);
        return format!(
            "accounts {{\n  {system}\n  BLOODRAVEN {{ jetstream: enabled, users: [ {controllers} ] }}\n}}\n{LOGIN_TIMEOUT} }}\n"
        );
    };
    let passwords = credentials.nats_users.iter();
    let passwords: String = passwords
        .map(|(variable, password)| password_line(variable, password))
        .collect();
    let authorization = authorization.replacen("authorization {", LOGIN_TIMEOUT, 1);
    format!("accounts {{ {system} }}\n{passwords}{authorization}")
}

fn password_line(variable: &str, password: &str) -> String {
    format!("{variable}: \"{password}\"\n")
}

/// Replaces a user's password in a server's configuration file. The change takes effect on the next reload.
pub(crate) fn replace_password(dir: &Path, variable: &str, password: &str) -> Result<(), LabError> {
    let config = dir.join(CONFIG_FILE);
    let text = files::read_text(&config)?;
    let begins = format!("{variable}: ");
    let lines = text.lines().map(|line| {
        if line.starts_with(&begins) {
            password_line(variable, password)
        } else {
            format!("{line}\n")
        }
    });
    Ok(files::write_private(&config, lines.collect::<String>().as_bytes())?)
}
