//! A session's prepared statements. Clients know them by the proxy's IDs, since each server connection assigns its own.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::execute::{insert_parameter_types, parameter_types};
use bloodraven_mysql_protocol::reply::ServerError;
use bloodraven_mysql_protocol::response::Shape;
use bloodraven_mysql_protocol::sql::Effects;
use tokio::time::Instant;

use super::settings::{CLEAR_WARNINGS, Settings};
use crate::error::{Error, UNKNOWN_ERROR};
use crate::upstream::{Upstream, query};

/// A move prepares the statements that the session executed this shortly before its last one.
const RECENT_USE: Duration = Duration::from_secs(1);
/// The limits on those statements, which keep the batch within the socket buffers.
const MAX_BATCH_STATEMENTS: usize = 32;
const MAX_BATCH_STATEMENT_BYTES: usize = 2 << 10;

/// The text of a larger statement is not kept, since that memory would have no bound.
pub(super) const MAX_KEPT_BYTES: usize = 1 << 20;

pub(super) struct Statement {
    /// The `COM_STMT_PREPARE` packet, unless it is too large.
    pub(super) packet: Vec<u8>,
    pub(super) effects: Effects,
    pub(super) settings: Arc<Settings>,
    pub(super) parameters: u16,
    /// The parameter types that the client sent last.
    pub(super) types: Vec<u8>,
    /// `None` after a move, until the statement's next use.
    pub(super) server_id: Option<u32>,
    /// Whether the current server connection has yet to receive `types`.
    pub(super) needs_types: bool,
    /// When it was last executed on the current server connection.
    pub(super) executed_at: Option<Instant>,
}

impl Statement {
    /// The statement's ID on the server. Prepares it if necessary, with the schema and SQL mode that it had at first.
    pub(super) async fn ensure_prepared(
        &mut self,
        server: &mut Upstream,
        current: &Settings,
    ) -> Result<Result<u32, ServerError>, Error> {
        if let Some(id) = self.server_id {
            return Ok(Ok(id));
        }
        if !current.can_return_from(&self.settings) {
            return Ok(Err(UNKNOWN_ERROR.with(
                "the prepared statement was lost in a failover; select a default schema first",
            )));
        }
        let differs = !self.settings.parses_like(current);
        let mut outcome = Ok(());
        if differs {
            let replies = server.pipeline(&self.settings.parser_commands()).await?;
            outcome = replies.into_iter().try_for_each(|reply| reply.map(drop));
        }
        if outcome.is_ok() {
            // No timeout: like the client's own command, this may wait for a metadata lock.
            server.wire.queue_command(&self.packet);
            server.wire.flush().await?;
            outcome = server
                .read_reply(Shape::Prepared)
                .await?
                .map(|reply| self.server_id = reply.statement_id);
        }
        if differs {
            server.run_all(&current.parser_commands()).await?;
        }
        match outcome {
            Ok(()) => Ok(Ok(self.server_id.ok_or(Malformed)?)),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Remembers the parameter types of a `COM_STMT_EXECUTE` packet. A client sends them once, even if that call fails.
    pub(super) fn record_types(&mut self, packet: &[u8]) {
        if let Some(types) = parameter_types(packet, self.parameters) {
            types.clone_into(&mut self.types);
            self.needs_types = true;
        }
    }

    /// Adds the parameter types to a `COM_STMT_EXECUTE` packet, if the server does not have them.
    pub(super) fn supply_types(&mut self, packet: &mut Vec<u8>) {
        if std::mem::take(&mut self.needs_types) {
            insert_parameter_types(packet, self.parameters, &self.types);
        }
    }
}

#[derive(Default)]
pub(super) struct Statements {
    pub(super) by_id: HashMap<u32, Statement>,
    last_id: u32,
    pub(super) with_cursor: HashSet<u32>,
    pub(super) with_long_data: HashSet<u32>,
    pub(super) without_text: HashSet<u32>,
}

impl Statements {
    pub(super) fn next_id(&mut self) -> u32 {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if !self.by_id.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Records that a statement has neither a cursor nor long data any more.
    pub(super) fn unpin(&mut self, id: u32) {
        if self.pin().is_some() {
            self.with_cursor.remove(&id);
            self.with_long_data.remove(&id);
        }
    }

    pub(super) fn pin(&self) -> Option<&'static str> {
        let long_data = (!self.with_long_data.is_empty()).then_some("parameter data that awaits its statement");
        let large = (!self.without_text.is_empty()).then_some("a prepared statement of more than 1 MiB");
        (!self.with_cursor.is_empty())
            .then_some("an open cursor")
            .or(long_data)
            .or(large)
    }

    pub(super) fn can_be_prepared(&self, current: &Settings) -> bool {
        self.by_id
            .values()
            .all(|statement| current.can_return_from(&statement.settings))
    }

    /// Forgets all statements. Their IDs are not reused, so that a stale one cannot run another statement.
    pub(super) fn clear(&mut self) {
        *self = Self {
            last_id: self.last_id,
            ..Self::default()
        };
    }

    /// Switches to a new connection. Statements that read diagnostics are prepared at once, because preparing them at
    /// their next use would clear what they read.
    pub(super) async fn move_to(
        &mut self,
        server: &mut Upstream,
        current: &Settings,
        lock_wait_timeout: u64,
    ) -> Result<(), Error> {
        for statement in self.by_id.values_mut() {
            (statement.server_id, statement.needs_types) = (None, true);
        }
        self.prepare_recent(server, current, lock_wait_timeout).await?;
        for statement in self.by_id.values_mut() {
            if statement.effects.reads.has_diagnostics() && statement.server_id.is_none() {
                // The client gets the error when it uses the statement.
                let _ = statement.ensure_prepared(server, current).await?;
                server.run(query(CLEAR_WARNINGS)).await?;
            }
        }
        Ok(())
    }

    /// Prepares the recently executed statements in one round trip. One at a time, they would double the round trips of
    /// the client's first transaction. The times are cleared, so an attempt that times out on a lock is not repeated.
    async fn prepare_recent(
        &mut self,
        server: &mut Upstream,
        current: &Settings,
        lock_wait_timeout: u64,
    ) -> Result<(), Error> {
        let Some(last) = self.by_id.values().filter_map(|statement| statement.executed_at).max() else {
            return Ok(());
        };
        // The client may not need these statements again, so it waits as briefly as possible for DDL on their tables.
        server.wire.queue_command(&query("SET SESSION lock_wait_timeout = 1"));
        let mut batch = Vec::new();
        for statement in self.by_id.values_mut() {
            let is_recent = statement.executed_at.take().is_some_and(|at| last - at <= RECENT_USE);
            let fits = batch.len() < MAX_BATCH_STATEMENTS && statement.packet.len() <= MAX_BATCH_STATEMENT_BYTES;
            if is_recent && fits && statement.settings.parses_like(current) {
                server.wire.queue_command(&statement.packet);
                batch.push(statement);
            }
        }
        // This also clears the error of a statement that could not be prepared.
        server
            .wire
            .queue_command(&query(format!("SET SESSION lock_wait_timeout = {lock_wait_timeout}")));
        server.wire.flush().await?;
        server.read_reply(Shape::Results).await??;
        for statement in batch {
            // A statement that fails here is prepared again at its next use, and the client gets that error.
            let reply = server.read_reply(Shape::Prepared).await?;
            statement.server_id = reply.ok().and_then(|reply| reply.statement_id);
        }
        server.read_reply(Shape::Results).await??;
        Ok(())
    }
}
