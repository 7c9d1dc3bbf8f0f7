//! One command of a client and the server's response to it.

use std::sync::Arc;

use bloodraven_mysql_protocol::execute::{set_statement_id, statement_id};
use bloodraven_mysql_protocol::frame::MAX_PAYLOAD;
use bloodraven_mysql_protocol::reply::{Change, ServerError};
use bloodraven_mysql_protocol::response::{Part, Response, Shape};
use bloodraven_mysql_protocol::sql::{self, Effects, Kill};
use bloodraven_mysql_protocol::{CapabilityFlags, StatusFlags};
use tokio::time::Instant;

use super::link::Link;
use super::state::{BASELINE_VARIABLES, Ending, State};
use super::statements::{Statement, Statements};
use crate::error::{Error, UNKNOWN_ERROR};
use crate::wire::Wire;

/// The proxy's connection IDs range from this value to twice as much: far above a server's, and within a Java `int`.
pub(crate) const FIRST_ID: u32 = 1 << 30;

/// The commands that the proxy passes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Query,
    Prepare,
    Execute,
    SendLongData,
    CloseStatement,
    ResetStatement,
    Fetch,
    SetOption,
    ResetConnection,
    ProcessKill,
    /// A command whose effects the trackers report.
    Plain(Shape),
}

impl Kind {
    pub(super) const fn of(code: u8) -> Option<Self> {
        Some(match code {
            0x03 => Self::Query,
            0x0c => Self::ProcessKill,
            0x16 => Self::Prepare,
            0x17 => Self::Execute,
            0x18 => Self::SendLongData,
            0x19 => Self::CloseStatement,
            0x1a => Self::ResetStatement,
            0x1b => Self::SetOption,
            0x1c => Self::Fetch,
            0x1f => Self::ResetConnection,
            // COM_INIT_DB, COM_REFRESH, COM_PROCESS_INFO, COM_DEBUG and COM_PING.
            0x02 | 0x07 | 0x0a | 0x0d | 0x0e => Self::Plain(Shape::Results),
            // COM_FIELD_LIST.
            0x04 => Self::Plain(Shape::Rows),
            // COM_STATISTICS.
            0x09 => Self::Plain(Shape::Text),
            _ => return None,
        })
    }
}

/// The client's end of a session.
pub(super) struct Client {
    pub(super) wire: Wire,
    pub(super) reports: Reports,
}

/// The trackers' reports that the client expects.
#[derive(Clone, Copy, Default)]
pub(super) struct Reports {
    is_tracking: bool,
    state_changes: bool,
    transactions: bool,
}

impl Reports {
    pub(super) fn new(capabilities: CapabilityFlags) -> Self {
        Self {
            is_tracking: capabilities.contains(CapabilityFlags::CLIENT_SESSION_TRACK),
            ..Self::default()
        }
    }

    pub(super) fn includes(self, change: Change<'_>) -> bool {
        self.is_tracking
            && match change {
                Change::Variable(name, _) => name != b"statement_id",
                Change::Schema(_) | Change::Other => true,
                Change::State => self.state_changes,
                Change::TransactionCharacteristics(_) | Change::TransactionState(_) => self.transactions,
            }
    }
}

pub(super) struct Exchange<'a> {
    pub(super) client: &'a mut Client,
    pub(super) link: &'a mut Link,
    pub(super) state: &'a mut State,
    pub(super) statements: &'a mut Statements,
    /// The capabilities for the session's next login.
    pub(super) capabilities: &'a mut CapabilityFlags,
}

impl Exchange<'_> {
    pub(super) async fn run(&mut self, kind: Kind, packet: Vec<u8>, effects: Effects) -> Result<(), Error> {
        let had_warnings = self.state.has_warnings;
        // A refresh clears the warnings and `ROW_COUNT()`, so it follows a statement that has neither, or precedes one
        // that would clear them anyway.
        let is_statement = matches!(kind, Kind::Query | Kind::Execute | Kind::Prepare);
        if is_statement && !self.state.unreported.is_empty() && !effects.reads.has_diagnostics() {
            Box::pin(self.link.refresh(self.state)).await?;
        }
        match kind {
            Kind::Query => match sql::parse_kill(text(&packet)) {
                Some(kill) => Box::pin(self.kill(kill, packet)).await?,
                None => self.query(&packet, effects).await?,
            },
            Kind::ProcessKill => {
                let id = statement_id(&packet).unwrap_or_default();
                Box::pin(self.kill(Kill { id, is_query: false }, packet)).await?;
            }
            Kind::Prepare => self.prepare(packet, effects).await?,
            Kind::Execute | Kind::SendLongData | Kind::ResetStatement | Kind::Fetch => {
                self.use_statement(kind, packet, effects).await?;
            }
            Kind::CloseStatement => self.close_statement(packet).await?,
            Kind::SetOption => {
                self.relay(&packet, Shape::Results).await?;
                if self.state.ending != Ending::Error {
                    self.capabilities.set(
                        CapabilityFlags::CLIENT_MULTI_STATEMENTS,
                        text(&packet).starts_with(&[0, 0]),
                    );
                }
            }
            Kind::ResetConnection => Box::pin(self.reset(&packet)).await?,
            Kind::Plain(shape) => self.relay(&packet, shape).await?,
        }
        // A ping and `SHOW WARNINGS` keep the warnings, but do not count them.
        self.state.has_warnings |= had_warnings && (effects.reads.warnings || matches!(kind, Kind::Plain(_)));
        if is_statement
            && !self.state.unreported.is_empty()
            && !self.state.has_warnings
            && !self.state.has_affected_rows
        {
            Box::pin(self.link.refresh(self.state)).await?;
        }
        // The end of the response goes out last, so the client never learns of a change before the proxy does.
        self.client.wire.flush().await?;
        self.client.wire.shrink();
        self.link.server.wire.shrink();
        Ok(())
    }

    async fn query(&mut self, packet: &[u8], effects: Effects) -> Result<(), Error> {
        if let Some(error) = self.refusal(effects) {
            self.client.wire.queue_frame(&error.encode());
            return Ok(());
        }
        if effects.sets_trackers {
            self.record_tracker_change(packet);
        }
        self.relay(packet, Shape::Results).await?;
        self.record_effects(effects);
        Ok(())
    }

    /// The error for a statement that would read a value that a move has destroyed.
    fn refusal(&self, effects: Effects) -> Option<ServerError> {
        let value = effects.reads.common_with(self.state.lost)?;
        Some(UNKNOWN_ERROR.with(format_args!(
            "{value} was lost in a failover; the statement was not sent"
        )))
    }

    /// A statement that reconfigures the trackers hides its other assignments from them.
    fn record_tracker_change(&mut self, packet: &[u8]) {
        let names = sql::assigned_variables(text(packet), self.state.has_backslash_escapes());
        let reports = &mut self.client.reports;
        reports.state_changes |= names.iter().any(|name| name == "session_track_state_change");
        reports.transactions |= names.iter().any(|name| name == "session_track_transaction_info");
        self.state
            .unreported
            .extend(names.into_iter().chain(BASELINE_VARIABLES.map(str::to_owned)));
    }

    fn record_effects(&mut self, effects: Effects) {
        let state = &mut *self.state;
        let has_succeeded = state.ending != Ending::Error;
        (state.lost.row_count, state.lost.warnings) = (false, false);
        state.may_hide_state |= effects.may_hide_state;
        state.has_prepared_xa = effects.prepares_xa && has_succeeded;
        if effects.sets_last_insert_id {
            state.record_insert_id();
        }
        if effects.creates_blackhole_table && has_succeeded {
            state.permanent_pin = Some("a temporary table with ENGINE = BLACKHOLE");
        }
        if effects.sets_resource_group && has_succeeded {
            state.permanent_pin = Some("SET RESOURCE GROUP");
        }
    }

    /// Drivers cancel a statement with the ID of the greeting, which only the proxy's connection attribute has.
    async fn kill(&mut self, kill: Kill, packet: Vec<u8>) -> Result<(), Error> {
        let translated = if kill.id >= FIRST_ID {
            self.link.translate_kill(kill).await?
        } else {
            None
        };
        self.query(&translated.unwrap_or(packet), Effects::default()).await
    }

    async fn reset(&mut self, packet: &[u8]) -> Result<(), Error> {
        self.relay(packet, Shape::Results).await?;
        if self.state.ending == Ending::Error {
            return Ok(());
        }
        *self.state = State::default();
        self.statements.clear();
        self.client.reports = Reports::new(*self.capabilities);
        self.link.set_hidden_state(false);
        self.link.initialize(self.state, None).await
    }

    async fn prepare(&mut self, packet: Vec<u8>, effects: Effects) -> Result<(), Error> {
        let id = self.statements.next_id();
        if let Some((server_id, parameters)) = self.relay_as(&packet, Shape::Prepared, id).await? {
            let statement = Statement {
                packet,
                effects,
                settings: Arc::clone(&self.state.settings),
                parameters,
                types: Vec::new(),
                server_id: Some(server_id),
                needs_types: false,
                executed_at: None,
            };
            self.statements.by_id.insert(id, statement);
        }
        Ok(())
    }

    async fn close_statement(&mut self, mut packet: Vec<u8>) -> Result<(), Error> {
        let id = statement_id(&packet).unwrap_or_default();
        self.statements.unpin(id);
        if let Some(server_id) = self.statements.by_id.remove(&id).and_then(|closed| closed.server_id) {
            set_statement_id(&mut packet, server_id);
            self.send(&packet).await?;
        }
        Ok(())
    }

    async fn use_statement(&mut self, kind: Kind, mut packet: Vec<u8>, effects: Effects) -> Result<(), Error> {
        let (id, refusal) = (statement_id(&packet).unwrap_or_default(), self.refusal(effects));
        let shape = if kind == Kind::Fetch {
            Shape::Rows
        } else {
            Shape::Results
        };
        let Some(statement) = self.statements.by_id.get_mut(&id) else {
            // No statement has the ID 0, so the server responds as it does to any unknown ID.
            set_statement_id(&mut packet, 0);
            return if kind == Kind::SendLongData {
                Ok(())
            } else {
                self.relay(&packet, shape).await
            };
        };
        if kind == Kind::Execute {
            statement.record_types(&packet);
        }
        let prepared = match refusal {
            Some(error) => Err(error),
            None => {
                statement
                    .ensure_prepared(&mut self.link.server, &self.state.settings)
                    .await?
            }
        };
        match prepared {
            Ok(server_id) => set_statement_id(&mut packet, server_id),
            // This command has no response, and the statement must not run without its data.
            Err(error) if kind == Kind::SendLongData => return Err(Error::NotRestored(error)),
            Err(error) => {
                self.state.ending = Ending::Error;
                self.client.wire.queue_frame(&error.encode());
                return Ok(());
            }
        }
        if kind == Kind::SendLongData {
            self.statements.with_long_data.insert(id);
            return Ok(self.send(&packet).await?);
        }
        if kind == Kind::Execute {
            statement.supply_types(&mut packet);
            statement.executed_at = Some(Instant::now());
        }
        if effects.sets_trackers {
            let prepare = statement.packet.clone();
            self.record_tracker_change(&prepare);
        }
        self.relay(&packet, shape).await?;
        if kind == Kind::Execute {
            self.record_effects(effects);
        }
        self.statements.unpin(id);
        let cursor = StatusFlags::SERVER_STATUS_CURSOR_EXISTS;
        if self.state.ending != Ending::Error
            && self.state.status & (cursor | StatusFlags::SERVER_STATUS_LAST_ROW_SENT) == cursor
        {
            self.statements.with_cursor.insert(id);
        }
        Ok(())
    }

    async fn send(&mut self, packet: &[u8]) -> std::io::Result<()> {
        self.link.server.wire.queue_command(packet);
        self.link.server.wire.flush().await
    }

    async fn relay(&mut self, packet: &[u8], shape: Shape) -> Result<(), Error> {
        self.relay_as(packet, shape, 0).await.map(drop)
    }

    /// Sends a command and streams its response to the client. A statement that it prepares gets the ID `own_id`, and
    /// its server's ID and parameter count are returned.
    async fn relay_as(&mut self, packet: &[u8], shape: Shape, own_id: u32) -> Result<Option<(u32, u16)>, Error> {
        // A server that rejects an oversized packet sends its error and disconnects. Any other failure shows below.
        let _ = self.send(packet).await;
        let (server, state) = (&mut self.link.server, &mut *self.state);
        let Client { wire: client, reports } = &mut *self.client;
        let (mut response, mut prepared) = (Response::new(shape, server.capabilities), None);
        while !response.is_done() {
            if !server.wire.has_frame() {
                client.flush().await?;
                tokio::select! {
                    biased;
                    received = server.wire.wait_for_frame() => received?,
                    error = client.closed() => return Err(error),
                }
            }
            let frame = server.wire.read_frame().await?;
            match response.advance(frame)? {
                Part::Ok(ok) => {
                    state.record_ok(&ok);
                    state.has_warnings = ok.warnings > 0;
                    client.queue_frame(&ok.encode(|change| reports.includes(change)));
                    continue;
                }
                Part::Prepared { id, parameters } => {
                    prepared = Some((id, parameters));
                    let mut header = frame.to_vec();
                    set_statement_id(&mut header, own_id);
                    client.queue_frame(&header);
                    continue;
                }
                Part::LocalFile => {
                    client.send(frame).await?;
                    Box::pin(relay_file(client, &mut server.wire)).await?;
                    continue;
                }
                Part::Eof { status, warnings } => {
                    (state.status, state.ending, state.has_warnings) = (status, Ending::Eof, warnings > 0)
                }
                Part::Error => (state.ending, state.has_warnings) = (Ending::Error, true),
                Part::Column => state.lost.found_rows = false,
                Part::Row | Part::Other => {}
            }
            client.queue_frame(frame);
        }
        Ok(prepared)
    }
}

/// Streams the file of `LOAD DATA LOCAL`, which ends with an empty packet.
async fn relay_file(client: &mut Wire, server: &mut Wire) -> Result<(), Error> {
    let mut is_continued = false;
    loop {
        let frame = tokio::select! {
            frame = client.read_frame() => frame?,
            error = server.closed() => return Err(error),
        };
        server.queue_frame(frame);
        server.flush().await?;
        if frame.is_empty() && !is_continued {
            return Ok(());
        }
        is_continued = frame.len() == MAX_PAYLOAD;
    }
}

/// A command without its first byte.
pub(super) fn text(packet: &[u8]) -> &[u8] {
    packet.get(1..).unwrap_or_default()
}
