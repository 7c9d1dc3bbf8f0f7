//! SQL statements: their text, their redacted form for logs, and whether they change server state.

use std::fmt;

use bloodraven_gtid::GtidSet;
use bloodraven_types::observation::ScheduledEvent;
use bloodraven_types::sql::identifier;
pub(crate) use bloodraven_types::sql::quoted;
use bloodraven_types::text::escape_controls;
use secrecy::ExposeSecret as _;

use crate::host::Host;
use crate::options::MysqlOptions;
use crate::relay_log;

/// The role lock, which a session must hold to change a server's role.
pub(crate) const ROLE_LOCK: &str = "bloodraven.authority";

/// Prefix of the lock that a session holds for its whole lifetime. The session's token follows the prefix.
pub(crate) const SESSION_LOCK_PREFIX: &str = "bloodraven.session.";

/// The statement that fences a server.
pub(crate) const FENCE: &str = "SET GLOBAL super_read_only = ON";

/// `ER_LOCK_WAIT_TIMEOUT`.
pub(crate) const LOCK_WAIT_TIMEOUT_ERROR: u16 = 1205;

/// `ER_PARSE_ERROR`: its message quotes the statement.
pub(crate) const PARSE_ERROR: u16 = 1064;

/// The effect of a statement on the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The statement only reads or waits, so it does not matter whether it was executed.
    Reads,
    /// The statement changes a role, replication or another session, so its outcome must be known.
    Changes,
    /// The statement keeps running if its caller stops waiting; cancellation never kills it.
    Detached,
}

/// One round trip: one or more statements, separated by semicolons.
#[derive(Clone)]
pub(crate) struct Statement {
    text: String,
    shown: String,
    effect: Effect,
    has_secret: bool,
}

/// A change to a server's replication configuration.
pub(crate) enum SourceChange<'a> {
    /// Replicate from this server with the replication account. `tls` comes from [`crate::channel_tls::options`].
    Source {
        host: &'a Host,
        port: u16,
        options: &'a MysqlOptions,
        tls: &'a str,
        /// Whether to enable auto-positioning, which requires a stopped applier.
        auto_position: bool,
    },
    /// Change only the source address, keeping the account and the TLS settings.
    Address { host: &'a Host, port: u16 },
    /// Set the replication delay, in seconds.
    Delay(u64),
    /// Only these TLS options.
    Tls(&'a str),
}

impl Statement {
    /// Creates a statement that only reads or waits.
    pub(crate) fn read_only(text: impl Into<String>) -> Self {
        let text = text.into();
        Self {
            shown: text.clone(),
            text,
            effect: Effect::Reads,
            has_secret: false,
        }
    }

    /// Creates a statement that changes server state.
    pub(crate) fn mutating(text: impl Into<String>) -> Self {
        Self {
            effect: Effect::Changes,
            ..Self::read_only(text)
        }
    }

    /// Creates a statement that changes server state, and is not killed if its caller stops waiting.
    pub(crate) fn detached(text: impl Into<String>) -> Self {
        Self {
            effect: Effect::Detached,
            ..Self::read_only(text)
        }
    }

    /// Makes the server refuse the statement if it would delete unapplied transactions other than `expendable`.
    pub(crate) fn with_relay_log_check(self, expendable: &GtidSet) -> Self {
        Self {
            text: format!("{}; {}", relay_log::check_statement(expendable), self.text),
            ..self
        }
    }

    /// Sets a more readable description for messages and logs.
    pub(crate) fn with_display_text(self, shown: impl Into<String>) -> Self {
        Self {
            shown: shown.into(),
            ..self
        }
    }

    /// Builds `CHANGE REPLICATION SOURCE TO` for a source within the group. Omitted options keep their current values.
    pub(crate) fn change_source(change: SourceChange<'_>) -> Self {
        const CHANGE_SOURCE: &str = "CHANGE REPLICATION SOURCE TO";
        match change {
            SourceChange::Delay(seconds) => Self::mutating(format!("{CHANGE_SOURCE} SOURCE_DELAY={seconds}")),
            SourceChange::Tls(options) => Self::mutating(format!("{CHANGE_SOURCE} {options}")),
            SourceChange::Address { host, port } => Self::mutating(format!(
                "{CHANGE_SOURCE} SOURCE_HOST={}, SOURCE_PORT={port}",
                quoted(host.as_str())
            )),
            SourceChange::Source {
                host,
                port,
                options,
                tls,
                auto_position,
            } => Self::with_password(Effect::Changes, options, |password| {
                let position = if auto_position { "SOURCE_AUTO_POSITION=1, " } else { "" };
                format!(
                    "{CHANGE_SOURCE} SOURCE_HOST={}, SOURCE_PORT={port}, SOURCE_USER={}, SOURCE_PASSWORD={password}, \
                     {position}GET_SOURCE_PUBLIC_KEY=1, SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=86400, \
                     SOURCE_HEARTBEAT_PERIOD=0.1, {tls}",
                    quoted(host.as_str()),
                    quoted(&options.replication_user),
                )
            }),
        }
    }

    /// Builds `CLONE INSTANCE` with the replication account. `variables` holds the statements that set its TLS options, and `tls`
    /// is its `REQUIRE` clause.
    pub(crate) fn clone_from(host: &Host, port: u16, options: &MysqlOptions, variables: &str, tls: &str) -> Self {
        let user = quoted(&options.replication_user);
        let (host, donor) = (quoted(host.as_str()), quoted(&format!("{}:{port}", host.as_str())));
        Self::with_password(Effect::Detached, options, |password| {
            format!(
                "SET SESSION lock_wait_timeout = 60; SET GLOBAL clone_valid_donor_list = {donor}; {variables}\
                 CLONE INSTANCE FROM {user}@{host}:{port} IDENTIFIED BY {password} {tls}"
            )
        })
    }

    /// Builds a statement that contains the replication password, which is redacted in messages and logs.
    pub(crate) fn with_password(effect: Effect, options: &MysqlOptions, text: impl Fn(&str) -> String) -> Self {
        Self {
            text: text(&quoted(options.replication_password.current().expose_secret())),
            shown: text("<redacted>"),
            effect,
            has_secret: true,
        }
    }

    /// Builds `ALTER EVENT … ENABLE`. The original definer is named explicitly, because otherwise the altering account
    /// would become the definer. The body, schedule and `sql_mode` are unchanged.
    pub(crate) fn enable_event(event: &ScheduledEvent) -> Self {
        let (user, host) = event.definer.rsplit_once('@').unwrap_or((&event.definer, "%"));
        Self::mutating(format!(
            "ALTER DEFINER = {}@{} EVENT {}.{} ENABLE",
            quoted(user),
            quoted(host),
            identifier(&event.schema),
            identifier(&event.name)
        ))
    }

    /// The SQL text sent to the server.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The text for messages and logs, without secrets.
    pub(crate) fn display_text(&self) -> &str {
        &self.shown
    }

    /// Whether the statement changes server state, so that its outcome must be known.
    pub(crate) fn has_side_effects(&self) -> bool {
        match self.effect {
            Effect::Changes | Effect::Detached => true,
            Effect::Reads => false,
        }
    }

    /// Whether the statement keeps running if its caller stops waiting.
    pub(crate) fn is_detached(&self) -> bool {
        self.effect == Effect::Detached
    }

    /// Returns the server's error message in a form that is safe to log. A syntax error quotes the statement, which may
    /// contain a password.
    pub(crate) fn redact_error(&self, code: u16, message: &str) -> String {
        if self.has_secret && code == PARSE_ERROR {
            "syntax error (the message is withheld since it quotes the statement)".to_owned()
        } else if message.contains(relay_log::REFUSAL) {
            relay_log::REFUSAL.to_owned()
        } else {
            escape_controls(message)
        }
    }
}

/// Shows the statement without its secrets.
impl fmt::Debug for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Statement")
            .field(&self.shown)
            .field(&self.effect)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(password: &str) -> MysqlOptions {
        MysqlOptions::new("bloodraven", "own".into(), "repl'user", password.to_owned().into())
    }

    fn change_source(host: &Host, options: &MysqlOptions) -> Statement {
        Statement::change_source(SourceChange::Source {
            host,
            port: 3306,
            options,
            tls: "SOURCE_SSL=1",
            auto_position: true,
        })
    }

    /// The source is set with auto-positioning over plain `caching_sha2_password`; `report: B71, B72`.
    #[test]
    fn change_source_says_everything() {
        let host = Host::parse("[fd00::12]").unwrap();
        let statement = change_source(&host, &options("p'w\\d"));
        assert_eq!(
            statement.text(),
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST='fd00::12', SOURCE_PORT=3306, SOURCE_USER='repl\\'user', \
             SOURCE_PASSWORD='p\\'w\\\\d', SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1, SOURCE_CONNECT_RETRY=1, \
             SOURCE_RETRY_COUNT=86400, SOURCE_HEARTBEAT_PERIOD=0.1, SOURCE_SSL=1"
        );
        assert!(statement.has_side_effects());
    }

    /// Neither the logged form, `Debug` nor an error detail reveals the replication password.
    #[test]
    fn change_source_shows_no_password() {
        let host = Host::parse("db.example.").unwrap();
        let statement = change_source(&host, &options("s3cret"));
        assert!(statement.text().contains("s3cret"));
        assert!(
            !statement.display_text().contains("s3cret"),
            "{}",
            statement.display_text()
        );
        assert!(!format!("{statement:?}").contains("s3cret"), "{statement:?}");
        let detail = statement.redact_error(1064, "near 's3cret' at line 1");
        assert!(!detail.contains("s3cret"), "{detail}");
        assert_eq!(statement.redact_error(3021, "running"), "running");
    }

    /// An event keeps its definer, and names with special characters are quoted. report: B75
    #[test]
    fn events_keep_their_definer() {
        let event = ScheduledEvent {
            schema: "shop".to_owned(),
            name: "we`ird".to_owned(),
            definer: "o'brien@x@%".to_owned(),
            status: bloodraven_types::observation::EventStatus::DisabledOnReplica,
        };
        assert_eq!(
            Statement::enable_event(&event).text(),
            "ALTER DEFINER = 'o\\'brien@x'@'%' EVENT `shop`.`we``ird` ENABLE"
        );
    }

    /// A clone statement hides the password too, and is not killed when its caller stops waiting.
    #[test]
    fn clone_shows_no_password() {
        let host = Host::parse("db.example.").unwrap();
        let statement = Statement::clone_from(&host, 3306, &options("s3cret"), "", "REQUIRE SSL");
        assert!(statement.text().contains("s3cret") && statement.is_detached());
        assert!(
            !statement.display_text().contains("s3cret"),
            "{}",
            statement.display_text()
        );
    }
}
