//! Copies the rows of all tables into the head, and compares them.
//!
//! ```text
//! the snapshot's session ─► transactions ─► writers ─► filled tables ─► finishers: build the indexes, compute the checksum
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, ensure};
use bloodraven_mysql::{Administrator, AdministratorError, Inserts};
use bloodraven_mysql_admin::query::{self, Row};
use bloodraven_mysql_admin::table::indexes::{Deferral, LoadPlan};
use bloodraven_mysql_admin::table::rows::{Checksum, Columns};
use bloodraven_mysql_admin::table::{ROW_ESTIMATES, Table};
use bloodraven_types::sql::identifier;
use bloodraven_types::text::{counted, listed};
use futures::future::try_join_all;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore, SemaphorePermit};

use super::creator;
use super::definitions::{Object, without_counter};
use crate::output::progress::{Meter, print_progress};
use crate::servers::differences::Accepted;

const WRITERS: usize = 4;
/// They are not the writers, because the source gives up on a result that nobody reads while an index is built.
const FINISHERS: usize = 2;
/// The further sessions with the head that a copy needs.
pub(crate) const LOADING_SESSIONS: usize = WRITERS + FINISHERS;
const TRANSACTION_BYTES: usize = 1 << 20;
/// The most that has been read but not written. A larger row is held alone.
const BUFFER_BYTES: u32 = 8 << 20;
/// The source is asked for this many tables at once, since a round trip may take longer than a small table.
const TABLES_PER_QUERY: usize = 32;
/// Below this, changing the table takes longer than it saves.
const MIN_ROWS_TO_DEFER: u64 = 20_000;
/// For the time left: a row takes twice as long to write as to finish, and an empty table as long as finishing 1,000 rows.
const WRITE_COST: u64 = 2;
const TABLE_COST: u64 = 1000;
/// One table's change waits for the checksums of the tables that refer to it.
const PATIENCE: &str = "SET lock_wait_timeout = 604800";
/// In the chart, this directory is on the data volume, whereas the default is on the node's disk. Other servers refuse it.
const SORT_ON_VOLUME: &str = "SET innodb_tmpdir = '/var/lib/mysql-start'";
/// Builds indexes with a third less work than the default of 1 MiB. Servers before 8.0.27 refuse it.
const SORT_BUFFER: &str = "SET innodb_ddl_buffer_size = 8388608";
/// `ER_BAD_FIELD_ERROR`, `ER_NO_SUCH_TABLE` and `ER_TABLE_DEF_CHANGED`.
const DEFINITION_CHANGED: [u16; 3] = [1054, 1146, 1412];
const PARENTS: &str = "SELECT unique_constraint_schema AS schema_name, referenced_table_name AS table_name \
     FROM information_schema.referential_constraints WHERE NOT unique_constraint_name <=> 'PRIMARY'";

/// A table that is being copied.
struct Load<'a> {
    table: &'a Object,
    estimated_rows: u64,
    columns: Columns,
    /// As the head has printed it, with all indexes.
    definition: String,
    plan: LoadPlan,
    /// Held from before a transaction is queued until it is committed, if the order of the rows matters.
    turn: Arc<Mutex<()>>,
    checksum: OnceLock<Checksum>,
}

/// A reference to a table that has unwritten rows. Releasing the last reference queues the table for its indexes and checksum.
type Pending<'a> = Arc<&'a Load<'a>>;

struct Transaction<'a> {
    load: Pending<'a>,
    statements: Vec<u8>,
    rows: u64,
    _turn: Option<OwnedMutexGuard<()>>,
    _space: SemaphorePermit<'a>,
}

/// The sessions of a copy.
pub(super) struct Copier<'a> {
    /// In the snapshot.
    pub(super) source: &'a mut Administrator,
    pub(super) head: &'a mut Administrator,
    /// [`LOADING_SESSIONS`] more with the head.
    pub(super) loaders: Vec<&'a mut Administrator>,
    pub(super) accepted: &'a Accepted,
    pub(super) start: Instant,
}

impl Copier<'_> {
    /// Fills the head's empty tables. Fails if a copy differs, unless that is accepted.
    pub(super) async fn copy(mut self, tables: &[&Object]) -> Result<()> {
        for session in &mut self.loaders {
            creator::set_up(session).await?;
            session.query(PATIENCE).await?;
            query::refusal(session, SORT_ON_VOLUME).await?;
            query::refusal(session, SORT_BUFFER).await?;
        }
        let (start, buffer) = (self.start, Semaphore::new(BUFFER_BYTES as usize));
        let meter = Meter::new("preparing", counted(tables.len(), "table"), tables.len() as u64);
        let loads = meter.show_during(start, self.prepare(tables, &meter)).await?;
        let cost = |load: &Load<'_>| load.estimated_rows * (WRITE_COST + 1) + TABLE_COST;
        let meter = Meter::new("copying", counted(loads.len(), "table"), loads.iter().map(cost).sum());
        meter
            .show_during(start, Box::pin(self.fill(&loads, &buffer, &meter)))
            .await?;
        for load in &loads {
            let restored = load.restore_definition(self.head).await;
            restored.with_context(|| format!("cannot copy {}", load.table))?;
        }
        let rows: u64 = loads.iter().filter_map(|load| Some(load.checksum.get()?.rows)).sum();
        print_progress(
            start,
            &format!("copied {} of {}", counted(rows, "row"), counted(loads.len(), "table")),
        );
        Ok(())
    }

    /// Drops the indexes of the large tables. Those come first, so that their indexes are built while the others are written.
    async fn prepare<'a>(&mut self, tables: &[&'a Object], meter: &Meter) -> Result<Vec<Load<'a>>> {
        let estimate = |row: &Row| Some((Table::from_row(row).ok()?, row.get::<u64>("estimate").ok()?));
        // A managed service may hide the statistics, on which only the speed depends.
        let estimates = query::rows(self.source, ROW_ESTIMATES).await.unwrap_or_default();
        let estimates = BTreeMap::from_iter(estimates.iter().filter_map(estimate));
        let parents = query::rows(self.head, PARENTS).await?;
        let parents: BTreeSet<Table> = parents.iter().map(Table::from_row).collect::<Result<_>>()?;
        let mut loads = Vec::new();
        for &table in tables {
            let estimated_rows = estimates.get(&table.id).copied().unwrap_or_default();
            let definition = table.id.definition(self.head).await?;
            let mut plan = LoadPlan::of(&definition);
            let is_worthwhile = estimated_rows >= MIN_ROWS_TO_DEFER && !parents.contains(&table.id);
            if let Some(deferral) = plan.deferral.take().filter(|_| is_worthwhile)
                && try_defer(self.head, table, &definition, &deferral).await?
            {
                plan.deferral = Some(deferral);
            }
            loads.push(Load {
                table,
                estimated_rows,
                columns: Columns::read(self.head, &table.id).await?,
                definition,
                plan,
                turn: Arc::default(),
                checksum: OnceLock::new(),
            });
            meter.advance(1);
        }
        loads.sort_by_key(|load| std::cmp::Reverse(load.estimated_rows));
        Ok(loads)
    }

    async fn fill<'a>(&mut self, loads: &'a [Load<'a>], buffer: &'a Semaphore, meter: &Meter) -> Result<()> {
        let ((queue, queued), (filled, unfinished)) = (unbounded_channel(), unbounded_channel());
        let (queued, unfinished) = (Mutex::new(queued), Mutex::new(unfinished));
        let (differing, mut suspects) = unbounded_channel();
        let (writers, finishers) = self.loaders.split_at_mut(WRITERS);
        let writers = Vec::from_iter(
            writers
                .iter_mut()
                .map(|head| write(head, &queued, filled.clone(), meter)),
        );
        let finishers = Vec::from_iter(
            finishers
                .iter_mut()
                .map(|head| finish(head, &unfinished, differing.clone(), meter)),
        );
        drop(differing);
        let (source, head, accepted) = (&mut *self.source, &mut *self.head, self.accepted);
        let reader = async {
            source.query("SAVEPOINT copied").await?;
            for batch in loads.chunks(TABLES_PER_QUERY) {
                read(source, batch, buffer, &queue, &filled).await?;
                while let Ok(load) = suspects.try_recv() {
                    report_difference(source, head, load, accepted).await?;
                }
            }
            drop((queue, filled));
            while let Some(load) = suspects.recv().await {
                report_difference(source, head, load, accepted).await?;
            }
            anyhow::Ok(())
        };
        // The first error ends the others before they notice a closed channel.
        tokio::try_join!(reader, try_join_all(writers), try_join_all(finishers)).map(drop)
    }
}

impl Load<'_> {
    /// Foreign keys are added one at a time, because each change locks the parent and the child.
    async fn restore_definition(&self, head: &mut Administrator) -> Result<()> {
        let Some(Deferral { add_foreign_keys, .. }) = &self.plan.deferral else {
            return Ok(());
        };
        if !add_foreign_keys.is_empty() {
            head.query(&alter(self.table, add_foreign_keys)).await?;
        }
        ensure!(
            has_definition(head, self.table, &self.definition).await?,
            "its definition has changed while its indexes were built"
        );
        Ok(())
    }
}

/// Drops the indexes of an empty table, if a rehearsal shows that adding them restores its definition. Otherwise creates it again.
///
/// The server refuses, for example, to drop the only index of an `AUTO_INCREMENT` column. Any `ALTER TABLE` also parses the
/// table's expressions again, which can change the literals of a `CHECK`.
async fn try_defer(head: &mut Administrator, table: &Object, definition: &str, deferral: &Deferral) -> Result<bool> {
    let steps = [&deferral.drop_all, &deferral.add_indexes, &deferral.add_foreign_keys];
    let steps = steps.iter().filter(|clauses| !clauses.is_empty());
    let rehearsal = Vec::from_iter(steps.map(|clauses| alter(table, clauses))).join("; ");
    let is_safe = query::refusal(head, &rehearsal).await?.is_none() && has_definition(head, table, definition).await?;
    let statement = if is_safe {
        alter(table, &deferral.drop_all)
    } else {
        let (schema, name) = (identifier(&table.id.schema), identifier(&table.id.name));
        format!("USE {schema}; DROP TABLE {name}; {}", table.definition)
    };
    head.query(&statement)
        .await
        .with_context(|| format!("cannot prepare {table}"))?;
    Ok(is_safe)
}

async fn has_definition(head: &mut Administrator, table: &Object, definition: &str) -> Result<bool> {
    Ok(without_counter(&table.id.definition(head).await?) == without_counter(definition))
}

fn alter(table: &Object, clauses: &str) -> String {
    format!("ALTER TABLE {} {clauses}", table.id.quoted())
}

/// The rollback releases a table's metadata lock, behind which DDL and then all of its queries would wait.
async fn read<'a>(
    source: &mut Administrator,
    loads: &'a [Load<'a>],
    buffer: &'a Semaphore,
    queue: &UnboundedSender<Transaction<'a>>,
    filled: &UnboundedSender<&'a Load<'a>>,
) -> Result<()> {
    let statements = loads.iter().map(|Load { table, columns, .. }| {
        let (rows, checksum) = (columns.export_query(&table.id, 0), columns.checksum_query(&table.id));
        format!("{rows}; {checksum}; ROLLBACK TO SAVEPOINT copied")
    });
    let statements = Vec::from_iter(statements).join("; ");
    let results = source.read_as_inserts(&statements, String::new()).await;
    let mut results = results.map_err(|error| explain_read(error.into(), "the tables"))?;
    for load in loads {
        let pending = Arc::new(load);
        let queued = read_table(&mut results, &pending, buffer, queue).await;
        queued.map_err(|error| explain_read(error, load.table))?;
        release(pending, filled)?;
    }
    Ok(())
}

fn explain_read(error: anyhow::Error, what: impl Display) -> anyhow::Error {
    let is_altered = query::error_code(&error).is_some_and(|code| DEFINITION_CHANGED.contains(&code));
    let advice = if is_altered {
        "; hold back its DDL until the seed is complete"
    } else {
        ""
    };
    anyhow!("cannot read {what} from the source: {error:#}{advice}")
}

async fn read_table<'a>(
    results: &mut Inserts<'_>,
    load: &Pending<'a>,
    buffer: &'a Semaphore,
    queue: &UnboundedSender<Transaction<'a>>,
) -> Result<()> {
    results.continue_with(load.columns.insert_prefix(&load.table.id));
    loop {
        let (mut statements, mut rows) = (
            format!("{}; BEGIN; ", load.columns.time_zone_statement()).into_bytes(),
            0,
        );
        while statements.len() < TRANSACTION_BYTES
            && let Some(insert) = results.read().await?
        {
            statements.extend(insert.statement);
            statements.extend(b"; ");
            rows += insert.rows;
        }
        if rows == 0 {
            break;
        }
        statements.extend(b"COMMIT");
        let bytes = u32::try_from(statements.len()).unwrap_or(u32::MAX);
        let turn = (!load.plan.allows_any_order).then(|| Arc::clone(&load.turn).lock_owned());
        let transaction = Transaction {
            load: Arc::clone(load),
            statements,
            rows,
            _turn: futures::future::OptionFuture::from(turn).await,
            _space: buffer.acquire_many(bytes.min(BUFFER_BYTES)).await?,
        };
        queue.send(transaction).map_err(|_| anyhow!("no session writes"))?;
    }
    let row = results
        .read_other()
        .await?
        .pop()
        .context("the source returned no checksum")?;
    let checksum = Checksum::from_row(&Row(row))?;
    load.checksum.get_or_init(|| checksum);
    // The result of the rollback.
    Ok(results.read_other().await.map(drop)?)
}

fn release<'a>(pending: Pending<'a>, filled: &UnboundedSender<&'a Load<'a>>) -> Result<()> {
    let last = Arc::into_inner(pending);
    last.map_or(Ok(()), |load| {
        filled.send(load).map_err(|_| anyhow!("no session compares"))
    })
}

async fn receive<T>(shared: &Mutex<UnboundedReceiver<T>>) -> Option<T> {
    shared.lock().await.recv().await
}

async fn write<'a>(
    head: &mut Administrator,
    queued: &Mutex<UnboundedReceiver<Transaction<'a>>>,
    filled: UnboundedSender<&'a Load<'a>>,
    meter: &Meter,
) -> Result<()> {
    while let Some(transaction) = receive(queued).await {
        let written = head.execute(&transaction.statements).await;
        written.with_context(|| format!("cannot copy {}", transaction.load.table))?;
        meter.advance(transaction.rows * WRITE_COST);
        release(transaction.load, &filled)?;
    }
    Ok(())
}

async fn finish<'a>(
    head: &mut Administrator,
    unfinished: &Mutex<UnboundedReceiver<&'a Load<'a>>>,
    differing: UnboundedSender<&'a Load<'a>>,
    meter: &Meter,
) -> Result<()> {
    while let Some(load @ Load { table, .. }) = receive(unfinished).await {
        if let Some(deferral) = &load.plan.deferral {
            let built = head.query(&alter(table, &deferral.add_indexes)).await;
            let is_refused = matches!(built, Err(AdministratorError::Refused { .. }));
            let hint = if is_refused {
                ", which needs twice their space"
            } else {
                ""
            };
            built.with_context(|| format!("cannot build the indexes of {table}{hint}"))?;
        }
        let checksum = load.columns.checksum(head, &table.id).await;
        let checksum = checksum.with_context(|| format!("cannot compare {table}"))?;
        if load.checksum.get() != Some(&checksum) {
            differing.send(load).map_err(|_| anyhow!("no session reads"))?;
        }
        meter.advance(checksum.rows + TABLE_COST);
    }
    Ok(())
}

async fn report_difference(
    source: &mut Administrator,
    head: &mut Administrator,
    Load { table, columns, .. }: &Load<'_>,
    accepted: &Accepted,
) -> Result<()> {
    let different = columns.find_differences((source, &table.id), (head, &table.id)).await;
    let different = different.with_context(|| format!("cannot compare {table}"))?;
    source.query("ROLLBACK TO SAVEPOINT copied").await?;
    let names = listed(different.iter().map(|column| &column.name));
    accepted.require([table.differs(format!("the copy of {table} has other values in {names}"))])
}
