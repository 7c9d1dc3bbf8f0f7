//! Checks whether a server's reported version is supported.

use bloodraven_types::requirements::{MYSQL, Version};

use crate::rows::{ResultSets, column, only_row};

/// Selects the server's version.
pub(crate) const QUERY: &str = "SELECT VERSION() AS version";

/// Returns why this version is unsupported and how to fix that, or `None` if it is supported. Percona Server uses the
/// same version numbers as MySQL.
pub fn unsupported_reason(version: &str) -> Option<String> {
    if version.to_ascii_lowercase().contains("mariadb") {
        return Some(format!(
            "MariaDB ({version}) is not supported because its GTIDs and replication statements differ; use MySQL or Percona Server {MYSQL} or later"
        ));
    }
    let is_old = Version::read(version).is_some_and(|version| version < MYSQL);
    is_old.then(|| format!("MySQL {version} is older than the minimum version {MYSQL}; upgrade the server"))
}

/// Returns why the server is unsupported, given its response to [`QUERY`]. For a server that rejected a statement that
/// every supported version accepts.
pub(crate) fn explain_rejection(response: mysql_async::Result<ResultSets>) -> Option<String> {
    let answer = response.ok()?;
    let version: String = column(only_row(&answer, 0).ok()?, "version").ok()?;
    unsupported_reason(&version)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error names the version, the minimum version and the fix. MariaDB is rejected regardless of its version.
    #[test]
    fn refusals_say_what_to_do() {
        for version in ["8.0.26", "8.0.36-28", "8.4.2", "9.7.4-2", "10.0.1"] {
            assert_eq!(unsupported_reason(version), None);
        }
        for version in ["5.7.44-log", "8.0.25", "8.0.25-15"] {
            let message = unsupported_reason(version).unwrap();
            assert!(
                message.contains(version) && message.contains("8.0.26") && message.contains("upgrade"),
                "{message}"
            );
        }
        for version in ["10.11.6-MariaDB-0+deb12u1", "5.5.5-11.4.2-MariaDB", "11.4.2-mariadb"] {
            let message = unsupported_reason(version).unwrap();
            assert!(
                message.contains("MariaDB") && message.contains("Percona Server 8.0.26"),
                "{message}"
            );
        }
    }
}
