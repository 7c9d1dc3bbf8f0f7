//! The group mark: an attribute of the controllers' account that says which group a server belongs to.

use bloodraven_types::GroupKey;
use bloodraven_types::names::GROUP_MARK_ATTRIBUTE;
use bloodraven_types::sql::quoted;

use crate::finding::Finding;
use crate::plan::Need;
use crate::sql::Sql;
use crate::survey::Survey;

/// The statement that puts the group's mark on an account.
pub(crate) fn statement(account: &str, group: &GroupKey) -> Sql {
    let attribute = quoted(&format!(r#"{{"{GROUP_MARK_ATTRIBUTE}": "{group}"}}"#));
    Sql::new(format!("ALTER USER {account} ATTRIBUTE {attribute}"))
}

/// Reports the servers of other groups. If there is one, the spec is wrong, and no server may be changed.
pub(crate) fn find_foreign_servers(survey: &Survey<'_>) -> Vec<Need> {
    let key = &survey.group.key;
    let needs = survey.servers.iter().filter_map(|(site, server)| {
        let other = server.group_marks.iter().find(|mark| **mark != key.to_string())?;
        let marked = server.accounts.iter().filter(|account| account.is_marked);
        let accounts: Vec<String> = marked.map(|account| format!("{}@{}", quoted(&account.user), quoted(&account.host))).collect();
        let fix = format!(
            "correct the site's host and port. If the server does belong to this group, as after a restore from the other \
             group's backup, run on its primary: {}",
            statement(&accounts.join(", "), key).display_text()
        );
        let finding = Finding::error(format!("the server has the mark of another group, {other}"));
        Some(Need::manual(finding.at_site(site).with_fix(fix)))
    });
    needs.collect()
}
