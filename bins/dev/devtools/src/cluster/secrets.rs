//! Password rotation on a running group, and the search of the pods' logs for secrets.

use std::time::Duration;

use anyhow::bail;
use bloodraven_lab::{find_leak, random_hex};
use serde_json::json;

use super::client::Client;
use super::maintenance::{GROUP, Group, pod};

const REPLICATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Executes its argument as `root`, in a server's container.
const AS_ROOT: &str = r#"MYSQL_PWD=$(cat /etc/mysql-accounts/root-password) mysql --no-defaults --host=127.0.0.1 \
    --user=root --skip-column-names --execute="$0""#;
/// Prints every value of every generic Secret, except the user names and the SQL.
const PASSWORDS: &str = r#"-o=go-template={{range .items}}{{range $key, $value := .data}}
    {{if not (eq $key "username" "replication-username" "accounts.sql")}}{{base64decode $value}}{{end}} {{end}}{{end}}"#;

/// Rotates the controllers' password as the manual describes, and restarts a replica while the Secret is outdated.
pub(super) fn rotate_password(client: &Client) -> anyhow::Result<()> {
    let group = Group(client);
    let (primary, replica) = (pod(&group.primary()?), pod(&group.replica()?));
    let password = random_hex(16)?;
    let alter = |clause: &str| {
        let sql = format!("ALTER USER 'bloodraven'@'%' {clause}");
        client.kubectl(&as_root(&primary, &sql))
    };
    alter(&format!("IDENTIFIED BY '{password}' RETAIN CURRENT PASSWORD"))?;
    let query = "SELECT HEX(authentication_string) FROM mysql.user WHERE user = 'bloodraven'";
    let hash = client.kubectl(&as_root(&primary, query))?;
    let wait_for_password = |what| {
        client.wait_until(what, REPLICATION_TIMEOUT, &as_root(&replica, query), |found| {
            found == hash
        })
    };
    wait_for_password("the new password to replicate")?;
    client.kubectl(&["delete", "pod", &replica])?;
    group.wait_until_ready()?;
    wait_for_password("the new password to survive a restart")?;
    let patch = json!({ "stringData": { "password": password } }).to_string();
    client.kubectl(&[
        "patch",
        "secret",
        &format!("mysql-{GROUP}-controllers"),
        "--patch",
        &patch,
    ])?;
    alter("DISCARD OLD PASSWORD").map(drop)
}

/// Runs the statement that `doctor` advises for the accounts of an earlier release.
pub(super) fn require_tls(client: &Client) -> anyhow::Result<()> {
    let group = Group(client);
    let report = group.run_as_root("doctor")?.1;
    let advice = report.lines().find_map(|line| line.split_once("run on the primary: "));
    let Some((_, statement)) = advice else {
        bail!("doctor does not report the accounts without TLS: {report}")
    };
    client.kubectl(&as_root(&pod(&group.primary()?), statement)).map(drop)
}

fn as_root<'a>(pod: &'a str, sql: &'a str) -> [&'a str; 8] {
    ["exec", pod, "--container=mysql", "--", "/bin/sh", "-c", AS_ROOT, sql]
}

/// Checks that no pod's log has a password of the namespace, or a private key.
pub(super) fn check_logs(client: &Client) -> anyhow::Result<String> {
    let passwords = client.kubectl(&["get", "secrets", "--field-selector=type=Opaque", PASSWORDS])?;
    let passwords: Vec<&str> = passwords.split_whitespace().collect();
    let pods = client.kubectl(&["get", "pods", "-o=name"])?;
    for pod in pods.lines() {
        if let Some(line) = find_leak(&client.kubectl(&["logs", pod, "--all-containers"])?, &passwords) {
            bail!("line {line} of the log of {pod} contains a password or a private key");
        }
    }
    Ok(format!(
        ": {} pods, {} passwords",
        pods.lines().count(),
        passwords.len()
    ))
}
