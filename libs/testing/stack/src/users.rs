//! Per-component credentials: each controller has its own NATS user, and every password is in a replaceable file.

use std::path::{Path, PathBuf};

use bloodraven_lab::{Account, Lab};
use bloodraven_messages::v1::PARTS;

use crate::error::StackError;
use crate::files;
use crate::program::Component;

/// The user who reads the stream, as `kubectl bloodraven runs` does.
const STREAM_READER_USER: &str = "kubectl-bloodraven";

/// A password file in a stack with per-component credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordFile {
    /// The controllers' MySQL password.
    Controllers,
    /// The replication account's password.
    Replication,
    /// A controller's NATS password.
    Nats(Component),
}

impl PasswordFile {
    pub(crate) fn path(self, folder: &Path) -> PathBuf {
        folder.join(match self {
            Self::Controllers => "controllers.password".to_owned(),
            Self::Replication => "replication.password".to_owned(),
            Self::Nats(program) => format!("{program}.password"),
        })
    }

    /// Writes the password file and returns the configuration lines for the credentials.
    fn write_credentials(self, folder: &Path, account: &Account, prefix: &str) -> Result<String, StackError> {
        let text = |value: &str| serde_json::Value::from(value).to_string();
        let path = self.path(folder);
        files::write_private(&path, &account.password)?;
        let (user, path) = (text(&account.user), text(&path.to_string_lossy()));
        Ok(format!("{prefix}user = {user}\n{prefix}password-file = {path}\n"))
    }
}

/// Returns a controller's configuration lines for its NATS and MySQL credentials.
pub(crate) fn credential_config(lab: &Lab, folder: &Path, program: Component) -> Result<(String, String), StackError> {
    let credentials = lab.credentials();
    let bus = if program == Component::Backup {
        String::new()
    } else {
        PasswordFile::Nats(program).write_credentials(folder, &account(lab, program.name()), "")?
    };
    let controllers = PasswordFile::Controllers.write_credentials(folder, &credentials.bloodraven, "")?;
    let replication = PasswordFile::Replication.write_credentials(folder, &credentials.replication, "replication-")?;
    Ok((bus, controllers + &replication))
}

/// The account that reads the stream: the plugin's user with per-component users, otherwise the shared account.
pub(crate) fn reader_account(lab: &Lab) -> Account {
    if lab.credentials().nats_users.is_empty() {
        return lab.credentials().nats.clone();
    }
    account(lab, STREAM_READER_USER)
}

fn account(lab: &Lab, user: &str) -> Account {
    let part = PARTS.iter().find(|part| part.user() == user);
    let password = part.and_then(|part| lab.credentials().nats_users.get(&part.password_variable()));
    Account {
        user: user.to_owned(),
        // With an empty password, the server rejects the login and names the user.
        password: password.cloned().unwrap_or_default(),
    }
}
