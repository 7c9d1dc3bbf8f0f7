//! Lists what a server that encrypts some of its data still stores in plain text, and reports missing keys.

use bloodraven_group::encryption::describe_missing_key;
use bloodraven_group::names::format_name_list;
use bloodraven_types::{Group, SiteName};

use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::Need;

/// Each variable, and what is not encrypted without it.
const SETTINGS: [(&str, &str); 4] = [
    ("innodb_redo_log_encrypt", "the redo log"),
    ("innodb_undo_log_encrypt", "the undo logs"),
    ("binlog_encryption", "the binary and relay logs"),
    ("default_table_encryption", "the tables of new schemas"),
];

/// Reports a key that the sidecars no longer find in the group's Secret.
pub(crate) fn check_keys(group: &Group) -> Option<Finding> {
    let fix =
        "put the original key back before a pod or a node restarts; see k8s/docs/6-reference/security.md#a-missing-key";
    describe_missing_key(group).map(|problem| Finding::error(problem).with_fix(fix))
}

/// Returns notes, because no failover depends on encryption.
pub(crate) fn find_needs(site: &SiteName, server: &Server) -> Vec<Need> {
    if !server.has_encrypted_tables {
        return Vec::new();
    }
    let (mut findings, off) = (Vec::new(), SETTINGS.into_iter().filter(|(name, _)| !server.is_on(name)));
    let (names, contents): (Vec<&str>, Vec<&str>) = off.unzip();
    if !names.is_empty() {
        let detail = format!("some tables are encrypted, but not {}", contents.join(", "));
        findings.push(Finding::note(detail).with_fix(format!("set {}=ON", names.join("=ON, "))));
    }
    if !server.unencrypted.is_empty() {
        let detail = format!(
            "some tables are encrypted, but not {}",
            format_name_list(&server.unencrypted)
        );
        // The obvious statement blocks all writes to the table.
        let fix = "see k8s/docs/2-set-up/encryption.md#encrypt-the-existing-tables; for mysql and other general tablespaces, \
                   run on the primary once every site has a keyring: ALTER TABLESPACE … ENCRYPTION='Y'";
        findings.push(Finding::note(detail).with_fix(fix));
    }
    let at_site = |finding: Finding| Need::manual(finding.at_site(site));
    findings.into_iter().map(at_site).collect()
}
