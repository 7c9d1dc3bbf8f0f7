//! Marks a cache with its group, so that another group that names the same server cannot overwrite its data.
//!
//! The mark is a disabled ACL user. Unlike a key, it is neither replicated nor evicted, and applications do not see it.

use bloodraven_ports::CacheError;
use redis::{Cmd, Value, cmd};

use crate::connections::{Connection, text};

const PREFIX: &str = "bloodraven-group:";

/// Fails if the server has another group's mark, and marks one that has none. A server that rejects `ACL` stays unmarked.
pub(crate) async fn check_or_set(connection: &mut Connection) -> Result<(), CacheError> {
    let own = format!("{PREFIX}{}", connection.address.group);
    let Some(users) = query_if_allowed(connection, cmd("ACL").arg("USERS")).await? else {
        return Ok(());
    };
    let users: Vec<String> = users.as_sequence().into_iter().flatten().filter_map(text).collect();
    if let Some(other) = users.iter().find(|user| user.starts_with(PREFIX) && **user != own) {
        return Err(CacheError::Refused {
            site: connection.address.site.clone(),
            command: "the login".to_owned(),
            detail: format!(
                "it has the mark of another group; correct the site's cache address, or if the group was renamed, run: ACL DELUSER {other}"
            ),
        });
    }
    if !users.contains(&own) {
        query_if_allowed(connection, cmd("ACL").arg("SETUSER").arg(own).arg("OFF")).await?;
    }
    Ok(())
}

async fn query_if_allowed(connection: &mut Connection, command: &Cmd) -> Result<Option<Value>, CacheError> {
    match connection.query(command, "ACL").await {
        Err(CacheError::Refused { .. } | CacheError::Loading { .. }) => Ok(None),
        answer => answer.map(Some),
    }
}
