//! Finds the tables that a replica lacks although it has the primary's transactions, such as those that predate GTIDs.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_health::fitness::tables::{self, ComparedTables};
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Ports, ServerAddress};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, ServerUuid};

use crate::common::step_context::StepContext;

/// The pause after a comparison, which scans the data dictionaries of both servers.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// How long one call waits for the replica. A healthy one needs only milliseconds.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(250);

/// In how many comparisons in a row a table must be missing, if the replica may have it under another name. `RENAME TABLE`
/// keeps the creation time, so a table that is renamed back and forth looks unchanged on the primary.
const RENAME_CONFIRMATIONS: u32 = 10;

/// The comparison of one replica with its primary. It spans several calls if the replica lags.
#[derive(Default)]
pub(crate) struct TableComparison {
    pending: Option<PrimaryTables>,
    /// The tables that were missing in each of the latest comparisons, and the number of those.
    suspects: Option<(Vec<String>, u32)>,
    /// The replica's server and the primary's at the last attempt, and its monotonic time.
    last: Option<([ServerUuid; 2], Duration)>,
}

struct PrimaryTables {
    tables: BTreeMap<String, String>,
    /// Read after the tables, so it includes their creation.
    executed: GtidSet,
}

impl TableComparison {
    /// Whether a comparison has begun and needs further calls.
    pub(crate) const fn is_pending(&self) -> bool {
        self.pending.is_some() || self.suspects.is_some()
    }

    /// Returns the result once the replica has caught up with the primary's list of tables.
    pub(crate) async fn advance<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        replica: &SiteSpec,
    ) -> Result<Option<ComparedTables>, DatabaseError> {
        let Some((primary, servers)) = tables::due_comparison(group, &replica.name) else {
            return Ok(None);
        };
        let now = ctx.clock.monotonic();
        match self.last.filter(|(last, _)| *last == servers) {
            Some((_, at)) if self.pending.is_none() && self.suspects.is_none() && now < at + REPEAT_INTERVAL => {
                return Ok(None);
            }
            Some(_) => {}
            None => *self = Self::default(),
        }
        self.last = Some((servers, now));
        let [primary, replica] = [primary, replica].map(|site| ServerAddress::administrative(group, site));
        let before = match self.pending.take() {
            None => read_primary(ctx, &primary).await?,
            pending => pending,
        };
        let mut session = ctx.sessions.take_verified(&replica).await?;
        let (server, executed) = session.read_gtid_executed().await?;
        let (mut missing, mut has_other_names) = (None, false);
        if let Some(mut before) = before {
            let has_caught_up = executed.contains(&before.executed)
                || session
                    .wait_for_executed(&before.executed.to_string(), CATCH_UP_TIMEOUT)
                    .await?;
            if !has_caught_up {
                self.pending = Some(before);
            } else if let Some(own) = session.list_tables().await? {
                has_other_names = own.keys().any(|name| !before.tables.contains_key(name));
                before.tables.retain(|name, _| !own.contains_key(name));
                missing = Some(before.tables);
            }
        }
        ctx.sessions.put(session);
        // The replica may be ahead of the list, and have dropped or renamed a table since.
        if let Some(missing) = missing.as_mut().filter(|missing| !missing.is_empty())
            && let Some(after) = read_primary(ctx, &primary).await?
        {
            missing.retain(|name, created| after.tables.get(name) == Some(created));
        }
        let mut missing: Option<Vec<String>> = missing.map(|missing| missing.into_keys().collect());
        if let Some(missing) = &mut missing {
            let (earlier, count) = self.suspects.take().unwrap_or_else(|| (missing.clone(), 0));
            missing.retain(|name| earlier.binary_search(name).is_ok());
            if has_other_names && !missing.is_empty() && count + 1 < RENAME_CONFIRMATIONS {
                self.suspects = Some((missing.clone(), count + 1));
                return Ok(None);
            }
        }
        Ok(self.pending.is_none().then_some(ComparedTables { server, missing }))
    }
}

async fn read_primary<P: Ports>(
    ctx: &StepContext<P>,
    primary: &ServerAddress,
) -> Result<Option<PrimaryTables>, DatabaseError> {
    let mut session = ctx.sessions.take_verified(primary).await?;
    let tables = session.list_tables().await?;
    let (_, executed) = session.read_gtid_executed().await?;
    ctx.sessions.put(session);
    Ok(tables.map(|tables| PrimaryTables { tables, executed }))
}
