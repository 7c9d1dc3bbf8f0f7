//! Checks the accounts that applications may use.

use crate::finding::Finding;
use crate::survey::Survey;

/// Names the accounts that a fence stops only with the guard's help. Some may be administrators', so this is only a note.
pub fn check_application_accounts(survey: &Survey<'_>) -> Option<Finding> {
    let accounts = (survey.servers.values()).find_map(|server| server.privileged_accounts.as_ref())?;
    let detail = format!(
        "these accounts have CONNECTION_ADMIN or SUPER, so read_only and offline_mode do not stop them, and only the guard can \
         disconnect their waiting commits: {accounts}"
    );
    Some(
        Finding::note(detail).with_fix(
            "revoke both from each one that an application uses, or from its roles; see SHOW GRANTS FOR ACCOUNT",
        ),
    )
}
