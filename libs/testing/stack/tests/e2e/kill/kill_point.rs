//! The kill points of a run, and how the run is held at each until the process is killed.

use std::fmt;
use std::time::Duration;

use bloodraven_messages::v1::{Payload, SubjectFilter, decode};
use bloodraven_stack::lab::Wait;
use bloodraven_stack::{Component, FailoverRequest, HeldStatement, HoldPoint, Stack};
use bloodraven_types::annotation::LAST_FAILOVER_TARGET;
use bloodraven_types::{Group, Outcome, Phase};
use futures::StreamExt;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::kill::fixture::{Failure, Fixture, failure};
use crate::support::after_admission;

/// How long a record may take to be announced.
const RECORD_TIMEOUT: Duration = Duration::from_secs(20);
/// A fragment of the query that only the claim's probes send.
const BLOCKERS_QUERY_FRAGMENT: &str = "LEFT(info, 4096)";
const FENCE: &str = "SET GLOBAL super_read_only = ON";
const UNFENCE: &str = "SET GLOBAL super_read_only = OFF";

/// A point in a run at which a fault is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KillPoint {
    /// The request is about to be made.
    Asking,
    /// `Admitting`: the claim's probes are under way.
    Admitting,
    /// `Fencing`: the fence is about to be applied.
    Fencing,
    /// `Fencing`: the fence is applied, but no controller knows it yet (PF-FEN-05).
    Fenced,
    /// `Draining`: the first session is about to be killed.
    Draining,
    /// `WaitingForLag`: the target is waiting for the fenced GTID set.
    WaitingForLag,
    /// `Promoting`: the target is about to be made writable.
    Promoting,
    /// `Promoting`: the target is writable, but no controller knows it yet (PF-PRO-06).
    Opened,
    /// The promotion is confirmed and recorded; the publisher has not handled its command yet.
    Recorded,
    /// `Publishing`: its record has just been announced.
    Publishing,
    /// `Succeeded`: its record has just been announced, and the run's annotations are not removed yet.
    Ended,
    /// `RollingBack` before a promotion: the source is about to be unfenced.
    RollingBack,
    /// `RollingBack`: the source is unfenced, but no controller knows it yet.
    Unfenced,
    /// `RollingBack` after a promotion was intended: the target is about to be started as a replica.
    Restoring,
}

/// Holds a run at a kill point. Dropping it releases everything except a frozen publisher; [`Hold::release`] resumes
/// that too.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    statement: Option<HeldStatement>,
    session: Option<Conn>,
    publisher: bool,
}

impl KillPoint {
    /// The parameters appended to the target in the annotation.
    const fn parameters(self) -> &'static str {
        let times_out = matches!(self, Self::RollingBack | Self::Unfenced);
        if times_out { ":maxLagWait=1s" } else { "" }
    }

    /// The expected outcome of a run disturbed at this point, which is that of an undisturbed run.
    pub(crate) const fn outcome(self) -> Outcome {
        match self {
            Self::RollingBack | Self::Unfenced | Self::Restoring => Outcome::RolledBack,
            Self::Asking
            | Self::Admitting
            | Self::Fencing
            | Self::Fenced
            | Self::Draining
            | Self::WaitingForLag
            | Self::Promoting
            | Self::Opened
            | Self::Recorded
            | Self::Publishing
            | Self::Ended => Outcome::Succeeded,
        }
    }

    /// The record's phase at this moment; none before there is a record.
    pub(crate) const fn phase(self) -> Option<Phase> {
        match self {
            Self::Asking => None,
            Self::Admitting => Some(Phase::Admitting),
            Self::Fencing | Self::Fenced => Some(Phase::Fencing),
            Self::Draining => Some(Phase::Draining),
            Self::WaitingForLag => Some(Phase::WaitingForLag),
            Self::Promoting | Self::Opened | Self::Recorded => Some(Phase::Promoting),
            Self::Publishing => Some(Phase::Publishing),
            Self::Ended => Some(Phase::Succeeded),
            Self::RollingBack | Self::Unfenced | Self::Restoring => Some(Phase::RollingBack),
        }
    }

    /// Requests a failover and returns once the run is held at this point.
    pub(crate) async fn reach(self, fixture: &Fixture<'_>) -> Result<(FailoverRequest, Hold), Failure> {
        match self {
            Self::Asking => Ok((fixture.stack.prepare_request().await?, Hold::default())),
            Self::Recorded => self.reach_recorded(fixture).await,
            Self::Publishing | Self::Ended => self.reach_record(fixture).await,
            Self::Restoring => self.reach_restoring(fixture).await,
            Self::Admitting | Self::Fencing | Self::Fenced | Self::Draining | Self::Promoting | Self::Opened => {
                self.reach_statement(fixture).await
            }
            Self::WaitingForLag | Self::RollingBack | Self::Unfenced => self.reach_with_lagging_target(fixture).await,
        }
    }

    async fn reach_statement(self, fixture: &Fixture<'_>) -> Result<(FailoverRequest, Hold), Failure> {
        let mut hold = Hold::default();
        if self == Self::Draining {
            // The fencer cannot kill a `root` session, so it always has one to try.
            hold.session = Some(fixture.stack.lab().mysql(&fixture.source).await?);
        }
        let mut statement = self.stop_statement(fixture)?;
        let asked = self.request_until_statement(fixture, &mut statement).await?;
        hold.statement = Some(statement);
        Ok((asked, hold))
    }

    /// A lagging target is not admitted, so this makes the target fall behind between the claim's probes and the fence.
    async fn reach_with_lagging_target(self, fixture: &Fixture<'_>) -> Result<(FailoverRequest, Hold), Failure> {
        let mut fence = fixture.gate(&fixture.source)?.hold_next(FENCE, HoldPoint::Before);
        let asked = self.request_until_statement(fixture, &mut fence).await?;
        let session = stop_applier(fixture).await?;
        let mut statement = if self == Self::WaitingForLag {
            drop(fence);
            // The target is also checked during the drain. In `WaitingForLag`, the lag watcher polls it once a second.
            let waits = |group: &Group| group.run().map(|run| run.phase) == self.phase();
            let what = "the wait for the target";
            fixture.stack.wait_until(what, RECORD_TIMEOUT, waits).await?;
            self.stop_statement(fixture)?
        } else {
            let statement = self.stop_statement(fixture)?;
            drop(fence);
            statement
        };
        statement.wait_until_reached().await?;
        let hold = Hold {
            statement: Some(statement),
            session: Some(session),
            ..Hold::default()
        };
        Ok((asked, hold))
    }

    fn stop_statement(self, fixture: &Fixture<'_>) -> Result<HeldStatement, Failure> {
        let statement = self.statement(fixture);
        let (site, text, stop) = statement.ok_or("no statement is waited for at this moment")?;
        Ok(fixture.gate(site)?.hold_next(text, stop))
    }

    /// Returns the site, the statement to intercept, and where to stop it.
    fn statement<'a>(self, fixture: &'a Fixture<'_>) -> Option<(&'a str, &'static str, HoldPoint)> {
        let (source, target) = (fixture.source.as_str(), fixture.target.as_str());
        match self {
            Self::Admitting => Some((source, BLOCKERS_QUERY_FRAGMENT, HoldPoint::Before)),
            Self::Fencing => Some((source, FENCE, HoldPoint::Before)),
            Self::Fenced => Some((source, FENCE, HoldPoint::After)),
            Self::Draining => Some((source, "KILL CONNECTION", HoldPoint::Before)),
            Self::WaitingForLag => Some((target, "WAIT_FOR_EXECUTED_GTID_SET", HoldPoint::Nowhere)),
            Self::Promoting => Some((target, UNFENCE, HoldPoint::Before)),
            Self::Opened => Some((target, UNFENCE, HoldPoint::After)),
            Self::RollingBack => Some((source, UNFENCE, HoldPoint::Before)),
            Self::Unfenced => Some((source, UNFENCE, HoldPoint::After)),
            Self::Restoring => Some((target, "START REPLICA", HoldPoint::Before)),
            Self::Asking | Self::Recorded | Self::Publishing | Self::Ended => None,
        }
    }

    /// Holds the run between recording and publishing the promotion by freezing the publisher. The freeze comes after
    /// the run has stopped waiting for the publisher's heartbeat.
    async fn reach_recorded(self, fixture: &Fixture<'_>) -> Result<(FailoverRequest, Hold), Failure> {
        let mut opening = fixture.gate(&fixture.target)?.hold_next(UNFENCE, HoldPoint::Before);
        let asked = self.request_until_statement(fixture, &mut opening).await?;
        fixture.stack.pause(Component::Publisher)?;
        drop(opening);
        let recorded = |group: &Group| group.annotation(LAST_FAILOVER_TARGET) == Some(&fixture.target);
        let what = "the record of the promotion";
        fixture.stack.wait_until(what, RECORD_TIMEOUT, recorded).await?;
        let hold = Hold {
            publisher: true,
            ..Hold::default()
        };
        Ok((asked, hold))
    }

    /// Watches the bus for the record. No statement holds a run near its end, where writes are milliseconds apart.
    async fn reach_record(self, fixture: &Fixture<'_>) -> Result<(FailoverRequest, Hold), Failure> {
        let client = fixture.stack.bus().client();
        let mut messages = client.subscribe(SubjectFilter::RECORDS.subject()).await?;
        client.flush().await?;
        let asked = self.request_failover(fixture).await?;
        let mut catch_record = async || {
            while let Some(stored) = messages.next().await {
                if let Payload::Record(record) = decode(Some(&stored.subject), &stored.payload)?.payload
                    && Some(record.planned_failover.phase) == self.phase()
                {
                    return Ok(());
                }
            }
            Err(failure("the subscription ended"))
        };
        let wait = async || tokio::time::timeout(RECORD_TIMEOUT, catch_record()).await?;
        after_admission(fixture.stack, &asked, wait).await?;
        Ok((asked, Hold::default()))
    }

    /// Unfences the source after the target was detached, so that the gate refuses the promotion.
    async fn reach_restoring(self, fixture: &Fixture<'_>) -> Result<(FailoverRequest, Hold), Failure> {
        let gate = fixture.gate(&fixture.target)?;
        let mut detached = gate.hold_next("RESET REPLICA ALL", HoldPoint::After);
        let asked = self.request_until_statement(fixture, &mut detached).await?;
        // A sidecar that has released its lease would fence the source again, possibly before the gate probes it.
        fixture.stack.pause_sidecar(&fixture.source)?;
        // `read_only` stays on, so no application can write.
        let mut root = fixture.stack.lab().mysql(&fixture.source).await?;
        root.query_drop("SET GLOBAL super_read_only = OFF").await?;
        root.disconnect().await?;
        let (_, text, stop) = self
            .statement(fixture)
            .ok_or("no statement is waited for at this moment")?;
        let mut statement = gate.hold_next(text, stop);
        drop(detached);
        statement.wait_until_reached().await?;
        fixture.stack.resume_sidecar(&fixture.source)?;
        let hold = Hold {
            statement: Some(statement),
            ..Hold::default()
        };
        Ok((asked, hold))
    }

    /// Requests a failover and waits until it has sent the statement.
    async fn request_until_statement(
        self,
        fixture: &Fixture<'_>,
        statement: &mut HeldStatement,
    ) -> Result<FailoverRequest, Failure> {
        let asked = self.request_failover(fixture).await?;
        after_admission(fixture.stack, &asked, async || {
            Ok(statement.wait_until_reached().await?)
        })
        .await?;
        Ok(asked)
    }

    /// Requests a failover with kubectl, as an administrator does.
    pub(crate) async fn request_failover(self, fixture: &Fixture<'_>) -> Result<FailoverRequest, Failure> {
        let value = format!("{}{}", fixture.target, self.parameters());
        Ok(fixture.stack.request_failover(&value).await?)
    }
}

impl fmt::Display for KillPoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl Hold {
    /// Lets the run continue.
    pub(crate) async fn release(self, stack: &Stack) -> Result<(), Failure> {
        drop(self.statement);
        if let Some(session) = self.session {
            session.disconnect().await?;
        }
        if self.publisher && !stack.pids(Component::Publisher).is_empty() {
            stack.resume(Component::Publisher)?;
        }
        Ok(())
    }
}

/// Blocks the target's applier on the ledger table, with both replication threads running, and waits until it lags.
async fn stop_applier(fixture: &Fixture<'_>) -> Result<Conn, Failure> {
    let mut source = fixture.stack.lab().mysql(&fixture.source).await?;
    let mut target = fixture.stack.lab().mysql(&fixture.target).await?;
    target.query_drop("LOCK TABLES app.ledger READ").await?;
    let wait = Wait::new("the target to fall behind", RECORD_TIMEOUT).every(Duration::from_millis(5));
    loop {
        let set: Option<String> = source.query_first("SELECT @@GLOBAL.gtid_executed").await?;
        let holds: Option<bool> = target
            .exec_first("SELECT GTID_SUBSET(?, @@GLOBAL.gtid_executed)", (set,))
            .await?;
        if holds == Some(false) {
            break;
        }
        wait.retry().await?;
    }
    source.disconnect().await?;
    Ok(target)
}
