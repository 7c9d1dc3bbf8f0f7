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
use super::settings::BASELINE_VARIABLES;
use super::state::{Ending, Refusal, RowCount, State};
use super::statements::{MAX_KEPT_BYTES, Statement, Statements};
use crate::budget::Packet;
use crate::error::{Error, NO_SUCH_THREAD, UNKNOWN_ERROR};
use crate::mutex::lock;
use crate::shared::Shared;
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
    pub(super) shared: &'a Shared,
    pub(super) client: &'a mut Client,
    pub(super) link: &'a mut Link,
    pub(super) state: &'a mut State,
    pub(super) statements: &'a mut Statements,
    /// The capabilities for the session's next login.
    pub(super) capabilities: &'a mut CapabilityFlags,
}

impl Exchange<'_> {
    pub(super) async fn run(&mut self, kind: Kind, packet: Packet, effects: &Effects) -> Result<(), Error> {
        let (had_warnings, is_statement) = (self.state.has_warnings, matches!(kind, Kind::Query | Kind::Execute));
        self.state.save_failure = None;
        if self.state.lost.last_insert_id {
            let catalog = self.shared.catalog.borrow();
            self.state.has_unknown_programs =
                catalog.generation == self.link.generation() && catalog.version > self.state.catalog_version;
        }
        let needs_preparing = self.needs_preparing(kind, &packet);
        // The responses to the proxy's own statements would take the outstanding reports with them.
        if needs_preparing && self.state.ending != Ending::Ok {
            Box::pin(self.link.ping(self.state)).await?;
        }
        // Preparing depends on the settings, so they must be current.
        let needs_settings = (needs_preparing || kind == Kind::Prepare) && !self.state.unreported.is_empty();
        if (is_statement && self.state.prepare_refresh(effects)) || needs_settings {
            self.state.lose_diagnostics();
            Box::pin(self.link.refresh(self.state)).await?;
        }
        let mut has_run = false;
        match kind {
            Kind::Query => match effects.kills.then(|| sql::parse_kill(text(&packet.bytes))).flatten() {
                Some(kill) => Box::pin(self.kill(kill, packet)).await?,
                None => has_run = self.query(packet, effects).await?,
            },
            Kind::ProcessKill => {
                let id = statement_id(&packet.bytes).unwrap_or_default();
                Box::pin(self.kill(Kill { id, is_query: false }, packet)).await?;
            }
            Kind::Prepare => self.prepare(packet, effects).await?,
            Kind::Execute | Kind::SendLongData | Kind::ResetStatement | Kind::Fetch => {
                has_run = self.use_statement(kind, packet, effects).await?;
            }
            Kind::CloseStatement => self.close_statement(packet).await?,
            Kind::SetOption => {
                let is_on = text(&packet.bytes).starts_with(&[0, 0]);
                self.relay(packet, Shape::Results).await?;
                if self.state.ending != Ending::Error {
                    self.capabilities.set(CapabilityFlags::CLIENT_MULTI_STATEMENTS, is_on);
                }
            }
            Kind::ResetConnection => return Box::pin(self.reset(packet)).await,
            Kind::Plain(shape) => self.relay(packet, shape).await?,
        }
        // `SHOW WARNINGS` and commands such as a ping keep the warnings, but do not count them.
        self.state.has_warnings |= had_warnings && (effects.reads.warnings || !is_statement);
        // `COM_FIELD_LIST` does not count its deprecation warning.
        self.state.has_warnings |= kind == Kind::Plain(Shape::Rows);
        if has_run && !self.state.unreported.is_empty() && self.state.has_blank_diagnostics() {
            Box::pin(self.link.refresh(self.state)).await?;
        }
        // The end of the response goes out last, so the client never learns of a change before the proxy does.
        self.client.wire.flush().await?;
        self.client.wire.shrink();
        self.link.server.wire.shrink();
        Ok(())
    }

    fn needs_preparing(&self, kind: Kind, packet: &Packet) -> bool {
        let uses_statement = matches!(
            kind,
            Kind::Execute | Kind::SendLongData | Kind::ResetStatement | Kind::Fetch
        );
        let statement = statement_id(&packet.bytes)
            .filter(|_| uses_statement)
            .and_then(|id| self.statements.by_id.get(&id));
        statement.is_some_and(|statement| statement.server_id.is_none())
    }

    /// Returns whether the statement was sent.
    async fn query(&mut self, packet: Packet, effects: &Effects) -> Result<bool, Error> {
        if let Some(error) = self.refusal(effects).await? {
            self.client.wire.queue_frame(&error.encode());
            return Ok(false);
        }
        if effects.sets_trackers {
            self.record_tracker_change(&packet.bytes);
        }
        self.link.restore_row_count(self.state, effects).await?;
        self.state.start_statement(effects);
        self.relay(packet, Shape::Results).await?;
        self.state.finish_statement(effects);
        Ok(true)
    }

    /// The error for a statement that depends on a value that a move has destroyed.
    async fn refusal(&self, effects: &Effects) -> Result<Option<ServerError>, Error> {
        match self.state.refusal(effects) {
            Some(Refusal::MayReadInsertId) => Err(Error::StateLost("LAST_INSERT_ID(), which this statement may read,")),
            Some(Refusal::ProgramReads(value)) => Err(Error::NotRestored(UNKNOWN_ERROR.with(format_args!(
                "{value} was lost, and a stored program or view may read it"
            )))),
            Some(Refusal::Reads(value)) => Ok(Some(UNKNOWN_ERROR.with(format_args!(
                "{value} was lost in a failover; the statement was not sent"
            )))),
            None if self.state.may_kill(effects) => Ok(Box::pin(self.kill_refusal(None)).await),
            None => Ok(None),
        }
    }

    /// The error for a `KILL` that could hit another session than the one that had the ID before a move.
    async fn kill_refusal(&self, id: Option<u32>) -> Option<ServerError> {
        let survey = self.shared.survey_since(Instant::now(), self.link.generation()).await;
        let is_safe = survey.is_some() && !self.shared.former_ids.contains(id) && !lock(&self.shared.peers).are_missing;
        let message = "KILL was not sent, because its ID may date from before a failover and now belong to another session; send KILL \
             as a single statement with the ID that the driver received at login, or find the session on the primary and kill it there";
        (!is_safe).then(|| NO_SUCH_THREAD.with(message))
    }

    /// A statement that reconfigures the trackers hides its other assignments from them.
    fn record_tracker_change(&mut self, packet: &[u8]) {
        let names = sql::assigned_variables(text(packet), self.state.dialect);
        let reports = &mut self.client.reports;
        reports.state_changes |= names.iter().any(|name| name == "session_track_state_change");
        reports.transactions |= names.iter().any(|name| name == "session_track_transaction_info");
        for name in names.iter().map(String::as_str).chain(BASELINE_VARIABLES) {
            self.state.record_unreported(name);
        }
    }

    /// Drivers cancel a statement with the ID of the greeting, which only the proxy's connection attribute has.
    async fn kill(&mut self, kill: Kill, mut packet: Packet) -> Result<(), Error> {
        if kill.id >= FIRST_ID {
            self.state.lost.found_rows = true;
            if let Some(translated) = self.link.translate_kill(kill, self.state).await? {
                packet.bytes = translated;
                return self.query(packet, &Effects::default()).await.map(drop);
            }
        }
        match self.kill_refusal(Some(kill.id)).await {
            Some(error) => {
                self.state.lose_diagnostics();
                self.state.row_count = RowCount::MinusOne;
                self.client.wire.queue_frame(&error.encode());
                Ok(())
            }
            None => self.query(packet, &Effects::default()).await.map(drop),
        }
    }

    async fn reset(&mut self, packet: Packet) -> Result<(), Error> {
        self.relay(packet, Shape::Results).await?;
        if self.state.ending != Ending::Error {
            // A reset keeps the active roles.
            self.state.captured.has_set_role = std::mem::take(self.state).captured.has_set_role;
            self.statements.clear();
            self.client.reports = Reports::new(*self.capabilities);
            self.link.initialize(self.state, None).await?;
        }
        Ok(self.client.wire.flush().await?)
    }

    async fn prepare(&mut self, packet: Packet, effects: &Effects) -> Result<(), Error> {
        let id = self.statements.next_id();
        let kept = (packet.bytes.len() <= MAX_KEPT_BYTES).then(|| packet.bytes.clone());
        if let Some((server_id, parameters)) = self.relay_as(packet, Shape::Prepared, id).await? {
            if kept.is_none() {
                self.statements.without_text.insert(id);
            }
            let statement = Statement {
                packet: kept.unwrap_or_default(),
                effects: *effects,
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

    async fn close_statement(&mut self, mut packet: Packet) -> Result<(), Error> {
        let id = statement_id(&packet.bytes).unwrap_or_default();
        self.statements.unpin(id);
        self.statements.without_text.remove(&id);
        if let Some(server_id) = self.statements.by_id.remove(&id).and_then(|closed| closed.server_id) {
            set_statement_id(&mut packet.bytes, server_id);
            self.send(packet).await?;
        }
        Ok(())
    }

    /// Returns whether the statement was executed.
    async fn use_statement(&mut self, kind: Kind, mut packet: Packet, effects: &Effects) -> Result<bool, Error> {
        let (id, refusal) = (
            statement_id(&packet.bytes).unwrap_or_default(),
            self.refusal(effects).await?,
        );
        let shape = if kind == Kind::Fetch {
            Shape::Rows
        } else {
            Shape::Results
        };
        let Some(statement) = self.statements.by_id.get_mut(&id) else {
            // No statement has the ID 0, so the server responds as it does to any unknown ID.
            set_statement_id(&mut packet.bytes, 0);
            if kind != Kind::SendLongData {
                self.relay(packet, shape).await?;
            }
            return Ok(false);
        };
        if kind == Kind::Execute {
            statement.record_types(&packet.bytes);
        }
        let prepared = match refusal {
            // The server would keep the data, and add it to that of the next execution.
            Some(error) if self.statements.with_long_data.contains(&id) => return Err(Error::NotRestored(error)),
            Some(error) => Err(error),
            None => {
                if statement.server_id.is_none() {
                    self.state.lose_diagnostics();
                }
                statement
                    .ensure_prepared(&mut self.link.server, &self.state.settings)
                    .await?
            }
        };
        match prepared {
            Ok(server_id) => set_statement_id(&mut packet.bytes, server_id),
            // This command has no response, and the statement must not run without its data.
            Err(error) if kind == Kind::SendLongData => return Err(Error::NotRestored(error)),
            Err(error) => {
                self.state.record_part(&Part::Error);
                self.state.lost.row_count = true;
                self.client.wire.queue_frame(&error.encode());
                return Ok(false);
            }
        }
        if kind == Kind::SendLongData {
            self.statements.with_long_data.insert(id);
            self.send(packet).await?;
            return Ok(false);
        }
        if kind == Kind::Execute {
            statement.supply_types(&mut packet.bytes);
            statement.executed_at = Some(Instant::now());
        }
        if effects.sets_trackers {
            let prepare = statement.packet.clone();
            self.record_tracker_change(&prepare);
        }
        if kind == Kind::Execute {
            self.link.restore_row_count(self.state, effects).await?;
            self.state.start_statement(effects);
        }
        self.relay(packet, shape).await?;
        if kind == Kind::Execute {
            self.state.finish_statement(effects);
        }
        if kind == Kind::Fetch {
            self.statements.with_cursor.remove(&id);
        } else {
            self.statements.unpin(id);
        }
        let cursor = StatusFlags::SERVER_STATUS_CURSOR_EXISTS;
        if self.state.ending != Ending::Error
            && self.state.status & (cursor | StatusFlags::SERVER_STATUS_LAST_ROW_SENT) == cursor
        {
            self.statements.with_cursor.insert(id);
        }
        Ok(kind == Kind::Execute)
    }

    /// Frees the packet before the server executes it, since the statement may wait for a session that needs the memory.
    async fn send(&mut self, packet: Packet) -> std::io::Result<()> {
        self.link.server.wire.send_command(&packet.bytes).await
    }

    async fn relay(&mut self, packet: Packet, shape: Shape) -> Result<(), Error> {
        self.relay_as(packet, shape, 0).await.map(drop)
    }

    /// Sends a command and streams its response to the client. A statement that it prepares gets the ID `own_id`, and
    /// its server's ID and parameter count are returned.
    async fn relay_as(&mut self, packet: Packet, shape: Shape, own_id: u32) -> Result<Option<(u32, u16)>, Error> {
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
                if server
                    .wire
                    .large_frame()
                    .is_some_and(|(first, length)| response.skip_row(first, length))
                {
                    Box::pin(server.wire.copy_frame(client)).await?;
                    continue;
                }
            }
            let frame = server.wire.read_frame().await?;
            let part = response.advance(frame)?;
            state.record_part(&part);
            match part {
                Part::Ok(ok) => client.queue_frame(&ok.encode(|change| reports.includes(change))),
                Part::Prepared { id, parameters, .. } => {
                    prepared = Some((id, parameters));
                    let mut header = frame.to_vec();
                    set_statement_id(&mut header, own_id);
                    client.queue_frame(&header);
                }
                Part::LocalFile => {
                    client.send(frame).await?;
                    Box::pin(relay_file(client, &mut server.wire)).await?;
                }
                Part::Eof { .. } | Part::Error | Part::Column | Part::Row | Part::Other => client.queue_frame(frame),
            }
        }
        Ok(prepared)
    }
}

/// Streams the file of `LOAD DATA LOCAL`, which ends with an empty packet.
async fn relay_file(client: &mut Wire, server: &mut Wire) -> Result<(), Error> {
    let mut is_continued = false;
    loop {
        tokio::select! {
            received = client.wait_for_frame() => received?,
            error = server.closed() => return Err(error),
        }
        let length = client.copy_frame(server).await?;
        if length == 0 && !is_continued {
            return Ok(());
        }
        is_continued = length == MAX_PAYLOAD;
    }
}

/// A command without its first byte.
pub(super) fn text(packet: &[u8]) -> &[u8] {
    packet.get(1..).unwrap_or_default()
}
