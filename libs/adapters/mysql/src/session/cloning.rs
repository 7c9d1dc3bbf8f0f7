//! Replaces a server's data with a clone of another server.

use std::time::Duration;

use bloodraven_ports::{DatabaseError, OutsideDonor, ReplicationSource};
use bloodraven_types::progress::Completion;
use bloodraven_types::reclone;
use bloodraven_types::tls::TlsMode;

use super::MysqlSession;
use crate::rows::{column, only_row};
use crate::statement::Statement;
use crate::{Host, MysqlOptions, channel_tls, examine};

/// The lock that the topology manager holds while it replaces a server's data.
pub(super) const CLONE_LOCK: &str = "bloodraven.clone";

/// Effectively unlimited: a clone either completes or is killed by the topology manager when it takes too long.
const CLONE_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Timeout for `XA ROLLBACK`. Rolling back a large transaction takes longer than the normal statement timeout.
const XA_ROLLBACK_TIMEOUT: Duration = Duration::from_secs(20);

/// `ER_RESTART_SERVER_FAILED`: the clone completed and the server shuts down, but no supervisor process restarts it.
const RESTART_FAILED: u16 = 3707;

/// `ER_NO_SUCH_TABLE`.
const NO_SUCH_TABLE: u16 = 1146;

impl MysqlSession {
    pub(super) async fn read_clone_progress(&self) -> Result<Option<Completion>, DatabaseError> {
        let statement = Statement::read_only(reclone::CLONE_PROGRESS_QUERY);
        let progress = self.read(statement, self.statement_timeout(), |answer| {
            let row = only_row(answer, 0)?;
            Ok(Completion {
                done: column(row, "done")?,
                total: column(row, "total")?,
                elapsed: Duration::from_secs(column(row, "seconds")?),
            })
        });
        match progress.await {
            Err(DatabaseError::Refused {
                code: NO_SUCH_TABLE, ..
            }) => Ok(None),
            progress => progress.map(Some),
        }
    }

    pub(super) async fn is_clone_session_busy(&self) -> Result<bool, DatabaseError> {
        let statement = Statement::read_only(format!(
            "SELECT EXISTS (SELECT 1 FROM information_schema.processlist \
             WHERE id = IS_USED_LOCK('{CLONE_LOCK}') AND command <> 'Sleep') AS is_busy"
        ));
        self.read(statement, self.statement_timeout(), |answer| {
            column(only_row(answer, 0)?, "is_busy")
        })
        .await
    }

    /// Closes the server, and marks its data as discarded.
    pub(super) async fn prepare_for_clone(&self) -> Result<(), DatabaseError> {
        let mark = format!(
            "SET SESSION gtid_next = '{}:1'; BEGIN; COMMIT; SET SESSION gtid_next = 'AUTOMATIC'",
            reclone::GIVEN_UP
        );
        self.close("", &mark).await?;
        self.roll_back_prepared().await
    }

    /// Takes the clone lock for the rest of this session, disconnects applications, and lets administrators write. The
    /// further `settings` take effect before that, and the `statements` follow at once.
    pub(super) async fn close(&self, settings: &str, statements: &str) -> Result<(), DatabaseError> {
        let lock = Statement::read_only(format!("SELECT GET_LOCK('{CLONE_LOCK}', 0) AS taken"));
        let taken: Option<bool> = self
            .read(lock, self.statement_timeout(), |answer| {
                column(only_row(answer, 0)?, "taken")
            })
            .await?;
        if taken != Some(true) {
            return Err(DatabaseError::Refused {
                site: self.connector.address.site.clone(),
                statement: format!("SELECT GET_LOCK('{CLONE_LOCK}', 0)"),
                code: 0,
                detail: "another session is already cloning into this server".to_owned(),
            });
        }
        // Running replication would keep writing to the data that is about to be discarded.
        self.execute_change("STOP REPLICA").await?;
        self.execute_change(&format!(
            "SET GLOBAL read_only = ON, GLOBAL offline_mode = ON{settings}"
        ))
        .await?;
        self.execute_change(&format!("SET GLOBAL super_read_only = OFF; {statements}"))
            .await
    }

    /// Rolls back prepared XA transactions. They hold locks on tables that a clone must drop, so the clone would block
    /// until it times out.
    async fn roll_back_prepared(&self) -> Result<(), DatabaseError> {
        let prepared = Statement::read_only(examine::PREPARED_XA_QUERY);
        match self
            .read(prepared, self.statement_timeout(), examine::rollback_statements)
            .await
        {
            Ok(statements) => {
                for statement in statements {
                    // With a GTID, the next attempt would find an errant transaction that the request does not cover.
                    let unlogged = format!("SET SESSION sql_log_bin = 0; {statement}; SET SESSION sql_log_bin = 1");
                    self.run_within(Statement::mutating(unlogged), XA_ROLLBACK_TIMEOUT)
                        .await?;
                }
                Ok(())
            }
            // Without the privilege to list prepared transactions, assume the usual case that there are none.
            Err(DatabaseError::Refused { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Clones the donor's data, with the TLS settings that a replication channel would use.
    pub(super) async fn run_clone(&self, donor: &ReplicationSource) -> Result<(), DatabaseError> {
        let host = self.parse_allowed_host(&donor.host, "CLONE INSTANCE")?;
        let options = &self.current_options().await;
        let variables = channel_tls::clone_variables(
            &options.replication_tls.for_source(donor),
            self.read_channel_tls().await?.as_ref(),
        );
        let tls = if options.replication_tls.channel.mode != TlsMode::Disabled || !variables.is_empty() {
            "REQUIRE SSL"
        } else if self.has_keyring().await? {
            // MySQL clones encrypted data only over TLS, which it then uses if the donor has it.
            ""
        } else {
            "REQUIRE NO SSL"
        };
        self.send_clone(Statement::clone_from(&host, donor.port, options, &variables, tls))
            .await
    }

    /// The donor's address comes from this process's configuration and not from a group, so any host is allowed.
    pub(super) async fn run_outside_clone(&self, donor: &OutsideDonor) -> Result<(), DatabaseError> {
        let host = Host::parse(&donor.address.host).map_err(|error| DatabaseError::Refused {
            site: self.connector.address.site.clone(),
            statement: "CLONE INSTANCE".to_owned(),
            code: 0,
            detail: error.to_string(),
        })?;
        let login = MysqlOptions {
            replication_user: donor.user.clone(),
            replication_password: donor.password.clone(),
            ..MysqlOptions::clone(&self.connector.options)
        };
        self.send_clone(Statement::clone_from(
            &host,
            donor.address.port,
            &login,
            "SET GLOBAL clone_ssl_ca = ''; ",
            "REQUIRE SSL",
        ))
        .await
    }

    async fn send_clone(&self, statement: Statement) -> Result<(), DatabaseError> {
        match self.run_within(statement, CLONE_TIMEOUT).await {
            Err(DatabaseError::Refused {
                code: RESTART_FAILED, ..
            }) => Ok(()),
            outcome => outcome.map(drop),
        }
    }
}
