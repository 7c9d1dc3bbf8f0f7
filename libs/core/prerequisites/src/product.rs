//! Checks that a server's product and version are supported.

use bloodraven_types::requirements::{MYSQL, Version};

use crate::facts::Table;

/// The query for the product and version. It runs first, because other products do not support the other queries.
pub const PRODUCT_QUERY: &str = "SELECT VERSION() AS version, @@version_comment AS comment";

/// The reason why a server is unsupported, given its result for [`PRODUCT_QUERY`]. `None` if it is supported.
pub fn unsupported_reason(answer: &[Table]) -> Option<String> {
    let row = answer.first().and_then(|rows| rows.first());
    let column = |name: &str| row.and_then(|row| row.get(name)).cloned().flatten().unwrap_or_default();
    let (version, comment) = (column("version"), column("comment"));
    let needed = format!("a group needs MySQL or Percona Server {MYSQL} or later");
    if format!("{version} {comment}").to_ascii_lowercase().contains("mariadb") {
        return Some(format!(
            "the server is MariaDB ({version}), whose GTIDs and replication are incompatible with MySQL's; {needed}"
        ));
    }
    match Version::read(&version) {
        Some(found) if found >= MYSQL => None,
        Some(_) => Some(format!("the server runs version {version}; {needed}")),
        None => Some(format!("cannot parse the server version {version:?}; {needed}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MySQL and Percona Server are accepted from the minimum version. Other servers are rejected with their product or
    /// version.
    #[test]
    fn products_and_versions() {
        for (version, comment, refused) in [
            ("8.0.26", "MySQL Community Server - GPL", None),
            ("9.7.4", "(Debian)", None),
            ("8.4.2-2", "Percona Server (GPL), Release 2", None),
            ("8.0.25", "MySQL Community Server - GPL", Some("8.0.26 or later")),
            ("5.7.44-log", "MySQL Community Server (GPL)", Some("version 5.7.44-log")),
            (
                "11.4.2-MariaDB-ubu2404",
                "mariadb.org binary distribution",
                Some("MariaDB"),
            ),
            ("10.6.18", "MariaDB Server", Some("MariaDB")),
            ("", "", Some("cannot parse the server version")),
        ] {
            let row = [("version", version), ("comment", comment)];
            let row = row
                .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
                .into();
            let found = unsupported_reason(&[vec![row]]);
            match refused {
                None => assert_eq!(found, None, "{version}"),
                Some(expected_text) => assert!(found.as_ref().unwrap().contains(expected_text), "{found:?}"),
            }
        }
    }
}
