//! Searches logs for passwords and private keys.

use std::path::{Path, PathBuf};

use crate::error::LabError;
use crate::state::Credentials;

/// The label of a PEM private key, and its three possible encodings in a Secret's Base64.
const KEY_MARKERS: [&str; 4] = ["PRIVATE KEY", "UFJJVkFURSBLRV", "BSSVZBVEUgS0VZ", "QUklWQVRFIEtFW"];

/// Returns the number of the first line that has one of the passwords, or a private key.
pub fn find_leak(log: &str, passwords: &[&str]) -> Option<usize> {
    let secrets = passwords.iter().chain(&KEY_MARKERS).filter(|secret| !secret.is_empty());
    let first = secrets.filter_map(|secret| log.find(secret)).min()?;
    Some(log.get(..first)?.matches('\n').count() + 1)
}

/// Checks every log under `dir`: those of the servers, and those of the components that a test ran there.
pub(crate) fn check_logs(dir: &Path, credentials: &Credentials) -> Result<(), LabError> {
    let Credentials {
        bloodraven,
        replication,
        app,
        fence,
        proxy,
        nats,
        nats_users,
        nats_system,
        valkey,
        knot,
    } = credentials;
    let accounts = [
        bloodraven,
        replication,
        app,
        fence,
        proxy,
        nats,
        nats_system,
        valkey,
        knot,
    ];
    let passwords = accounts
        .into_iter()
        .map(|account| &account.password)
        .chain(nats_users.values());
    let passwords: Vec<&str> = passwords.map(String::as_str).collect();
    for path in list_logs(dir) {
        let log = std::fs::read(&path).map_err(|source| LabError::io("read", &path, source))?;
        if let Some(line) = find_leak(&String::from_utf8_lossy(&log), &passwords) {
            return Err(LabError::SecretInLog { path, line });
        }
    }
    Ok(())
}

/// Each process has a directory, with its log directly inside.
fn list_logs(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let list = |dir: PathBuf| {
        std::fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let files = list(dir.to_owned()).flat_map(list);
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log"))
}

/// The files below these directories that contain `text`. Files may disappear during the search.
///
/// # Errors
/// If `grep` cannot run.
pub fn find_files_with(text: &str, directories: &[&std::path::Path]) -> std::io::Result<Vec<String>> {
    let mut grep = std::process::Command::new("grep");
    grep.args([
        "--recursive",
        "--files-with-matches",
        "--fixed-strings",
        "--devices=skip",
        "--",
        text,
    ]);
    let output = grep.args(directories).env("LC_ALL", "C").output()?;
    Ok(String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(str::to_owned)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::find_leak;

    /// A password and a private key are found, the key also in Base64.
    #[test]
    fn passwords_and_keys_are_found() {
        for (log, expected) in [
            ("started\nstopped\n", None),
            ("started\nlogin with hunter2\n", Some(2)),
            ("-----BEGIN EC PRIVATE KEY-----", Some(1)),
            ("LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t", Some(1)),
            ("LS0tLS1CRUdJTiBSU0EgUFJJVkFURSBLRVktLS0tLQ==", Some(1)),
        ] {
            assert_eq!(find_leak(log, &["hunter2", ""]), expected, "{log}");
        }
    }
}
