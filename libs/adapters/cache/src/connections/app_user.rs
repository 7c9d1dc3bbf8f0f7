//! Maintains the user for applications, which can use all keys but cannot change a server's role or configuration.
//!
//! Users are not replicated, and a restart removes them. It also ends the connection, so every new one sets the user.

use bloodraven_ports::CacheError;
use bloodraven_types::names::CACHE_APP_USER;
use redis::cmd;

use crate::connections::Connection;

const RULES: [&str; 5] = ["ON", "~*", "&*", "+@ALL", "-@ADMIN"];
/// Dragonfly does not count this command as administrative, and the other engines reject its name.
const DRAGONFLY_RULE: &str = "-REPLTAKEOVER";

/// Adds the password, so that applications can keep using a former one until the server restarts. A refusal must not keep the
/// server from being managed.
pub(crate) async fn set(connection: &mut Connection, password: &str) -> Result<(), CacheError> {
    let mut refusal = None;
    for extra in [Some(DRAGONFLY_RULE), None] {
        let mut command = cmd("ACL");
        command
            .arg("SETUSER")
            .arg(CACHE_APP_USER)
            .arg(format!(">{password}"))
            .arg(&RULES)
            .arg(extra);
        match connection.query(&command, "ACL SETUSER").await {
            Err(error @ CacheError::Refused { .. }) => refusal = Some(error.to_string().replace(password, "…")),
            answer => return answer.map(drop),
        }
    }
    tracing::warn!(group = %connection.address.group, error = refusal, "cannot create the applications' cache user");
    Ok(())
}
