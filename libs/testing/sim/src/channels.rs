//! The effect of replication statements on a server's channels.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::ReplicationSource;

use crate::replica::{NO_ACCOUNT, Replica};
use crate::server::Server;
use crate::statement::{Refusal, Statement};

/// The lag of a new channel that has no predecessor to inherit it from.
const DEFAULT_LAG: Duration = Duration::from_millis(5);

impl Server {
    /// Starts the receivers. Whether a receiver acknowledges is fixed when it starts.
    pub(crate) fn start_receivers(&mut self, up_at: Duration) {
        let acknowledges = self.semi_sync_replica == Some(true);
        for channel in &mut self.channels {
            if channel.connects_once && (channel.io_error.is_some() || !channel.io_started) {
                channel.io_error = Some(NO_ACCOUNT.to_owned());
            } else if channel.io_error.take().is_some() || !channel.io_started {
                channel.io_started = true;
                channel.files.connected_to = None;
                channel.up_at = up_at;
                channel.acknowledges = acknowledges;
            }
        }
    }

    pub(crate) fn stop_receivers(&mut self) {
        self.channels.iter_mut().for_each(|channel| channel.io_started = false);
    }

    pub(crate) fn stop_appliers(&mut self) {
        self.channels.iter_mut().for_each(|channel| channel.sql_started = false);
    }

    pub(crate) fn stop_replica(&mut self) -> Result<(), Refusal> {
        if self.mysqld.is_locked_for_backup() && self.channels.iter().any(|one| one.sql_started) {
            return Err((3857, "the instance is locked for backup"));
        }
        self.channels.iter_mut().for_each(Replica::stop);
        Ok(())
    }

    pub(crate) fn start_replica(&mut self, up_at: Duration) -> Result<(), Refusal> {
        self.require_replica()?;
        self.start_receivers(up_at);
        self.channels.iter_mut().for_each(|one| one.start(up_at));
        Ok(())
    }

    /// Points the receivers at another source and rescans its transactions from the start.
    pub(crate) fn receive_from(&mut self, source: &ReplicationSource, up_at: Duration) {
        for channel in &mut self.channels {
            if !channel.keeps_relay_log() {
                channel.lose_relay_log();
            }
            channel.source = (source.host.clone(), source.port);
            (channel.source_uuid, channel.connects_once) = (None, false);
            channel.position = 0;
        }
        self.start_receivers(up_at);
    }

    /// Connects a stopped receiver to the outside source, and starts the applier with a limit.
    pub(crate) fn follow_source(&mut self, source: &ReplicationSource, up_at: Duration) -> Result<(), Refusal> {
        if self
            .channels
            .iter()
            .any(|channel| channel.io_started && channel.io_error.is_none())
        {
            return Err((3021, "the receiver is running"));
        }
        if self.channels.is_empty() {
            self.change_source(source)?;
        }
        self.receive_from(source, up_at);
        for channel in &mut self.channels {
            channel.connects_once = true;
            channel.start_applier(Some(channel.files.end()), up_at);
        }
        Ok(())
    }

    pub(crate) fn apply_relay_log(
        &mut self,
        drop_delay: bool,
        limit: Option<u64>,
        up_at: Duration,
    ) -> Result<(), Refusal> {
        self.require_replica()?;
        for channel in &mut self.channels {
            channel.start_applier(limit, up_at);
            if drop_delay {
                channel.delay = Duration::ZERO;
            }
        }
        Ok(())
    }

    pub(crate) fn reset_replica_all(&mut self) -> Result<(), Refusal> {
        if self.is_replicating() {
            return Err((3081, "the replication threads are running"));
        }
        self.channels.clear();
        Ok(())
    }

    pub(crate) fn change_source(&mut self, source: &ReplicationSource) -> Result<(), Refusal> {
        if self.is_replicating() {
            return Err((3021, "the replication threads are running"));
        }
        let lag = self.channels.first().map_or(DEFAULT_LAG, |one| one.lag);
        let mut channel = Replica::running((source.host.clone(), source.port), lag);
        // Options that the statement does not name keep their values.
        channel.delay = self.channels.first().map(|one| one.delay).unwrap_or_default();
        channel.stop();
        self.channels = vec![channel];
        Ok(())
    }

    /// Simulated channels have no TLS settings, but the statement has the conditions of any change to a receiver.
    pub(crate) fn set_channel_tls(&mut self) -> Result<(), Refusal> {
        if self.channels.iter().any(|channel| channel.io_started) {
            return Err((
                3021,
                "This operation cannot be performed with a running replica io thread",
            ));
        }
        self.check_relay_log(&GtidSet::new())?;
        for channel in self.channels.iter_mut().filter(|channel| !channel.keeps_relay_log()) {
            channel.lose_relay_log();
        }
        Ok(())
    }

    pub(crate) fn set_source_delay(&mut self, delay: Duration) -> Result<(), Refusal> {
        self.stop_appliers();
        self.check_relay_log(&GtidSet::new())?;
        for channel in &mut self.channels {
            if !channel.keeps_relay_log() {
                channel.lose_relay_log();
            }
            channel.delay = delay;
        }
        Ok(())
    }

    /// The check that the adapter sends with each statement that can delete a relay log.
    pub(crate) fn check_relay_log_before(&self, statement: &Statement) -> Result<(), Refusal> {
        if let Statement::ChangeSource(_, expendable)
        | Statement::FollowSource(_, expendable)
        | Statement::ResetReplicaAll(expendable) = statement
        {
            self.check_relay_log(expendable)
        } else if matches!(statement, Statement::ReceiveFrom(_)) {
            self.check_relay_log(&GtidSet::new())
        } else {
            Ok(())
        }
    }

    fn check_relay_log(&self, expendable: &GtidSet) -> Result<(), Refusal> {
        let is_safe =
            |one: &Replica| one.keeps_relay_log() || self.executed.contains(&one.received.subtract(expendable));
        if self.channels.iter().all(is_safe) {
            Ok(())
        } else {
            Err((1231, "this would delete unapplied transactions from the relay log"))
        }
    }

    fn require_replica(&self) -> Result<(), Refusal> {
        if self.channels.is_empty() {
            return Err((1200, "the server is not a replica"));
        }
        Ok(())
    }

    fn is_replicating(&self) -> bool {
        self.channels.iter().any(|one| one.io_started || one.sql_started)
    }
}
