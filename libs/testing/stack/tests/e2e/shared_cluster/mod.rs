//! What keeps groups, and their owners, apart in a shared cluster.

mod accounts;
mod pins;
mod policy;
mod rotation;
mod sidecars;

use bloodraven_stack::{Component, Stack};
use bloodraven_types::names::CREDENTIALS_LABEL;
use serde_json::{Value, json};

use crate::support::{RUN_TIMEOUT, TestResult, eventually};

async fn apply(stack: &Stack, object: &Value) -> TestResult {
    let file = stack.dir().join("object.json");
    std::fs::write(&file, object.to_string())?;
    stack.kubectl(["apply", "--filename", &file.to_string_lossy()]).await?;
    Ok(())
}

/// Creates or replaces a Secret for the group's `spec.credentials`.
pub(crate) async fn apply_group_secret(stack: &Stack, name: &str, values: &Value) -> TestResult {
    let metadata = json!({ "name": name, "labels": { CREDENTIALS_LABEL: stack.key().name } });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": values });
    apply(stack, &secret).await
}

/// Writes the Secret `orders-accounts` with the lab's accounts, and `password` for the controllers'.
pub(crate) async fn apply_accounts(stack: &Stack, password: &str) -> TestResult {
    let accounts = stack.lab().credentials();
    let values = json!({
        "username": accounts.bloodraven.user,
        "password": password,
        "replication-username": accounts.replication.user,
        "replication-password": accounts.replication.password,
    });
    apply_group_secret(stack, "orders-accounts", &values).await
}

/// The value of a Secret's key, which is empty if the key is missing.
pub(crate) async fn secret_value(stack: &Stack, name: &str, key: &str) -> TestResult<String> {
    let template = format!("--output=go-template={{{{with index .data {key:?}}}}}{{{{base64decode .}}}}{{{{end}}}}");
    Ok(String::from_utf8(
        stack.kubectl(["get", "secret", name, &template]).await?.stdout,
    )?)
}

/// Gives a stopped or running server a new CA and certificate from its next start on, as a new volume would.
pub(crate) fn remove_certificates(data_dir: &std::path::Path) -> TestResult {
    for file in ["ca", "ca-key", "server-cert", "server-key", "client-cert", "client-key"] {
        std::fs::remove_file(data_dir.join(format!("{file}.pem")))?;
    }
    Ok(())
}

async fn wait_for_log(stack: &Stack, component: Component, part: &str) -> TestResult {
    eventually(&format!("a log line with {part}"), RUN_TIMEOUT, async || {
        let logs = stack.logs(component);
        Ok(logs.iter().any(|line| format!("{line:?}").contains(part)).then_some(()))
    })
    .await
}
