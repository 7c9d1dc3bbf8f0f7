//! Groups that follow an outside source.

mod groups;
mod migration;
mod problems;
mod reconnects;
mod seeding;

use std::time::Duration;

use bloodraven_stack::lab::connect;
use bloodraven_stack::{OutsideServer, Stack, StackOptions};
use bloodraven_types::source::SourceState;
use mysql_async::prelude::Queryable as _;

use crate::support::{TestResult, eventually, plugin, writable_sites};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const ORDERS: &str = "CREATE TABLE app.orders (id INT AUTO_INCREMENT PRIMARY KEY); INSERT INTO app.orders () VALUES ()";
const INSERT: &str = "INSERT INTO app.orders () VALUES ()";

/// A server with one table, and a standby that follows it.
async fn follow(options: StackOptions) -> TestResult<(OutsideServer, Stack)> {
    let source = OutsideServer::up(None).await?;
    source.execute(ORDERS).await?;
    let stack = source.start_standby(options).await?;
    stack.seed(&[]).await?;
    Ok((source, stack))
}

/// Commits on the source, and waits until these sites have that, and no site is writable.
async fn check_follows(source: &OutsideServer, stack: &Stack, sites: &[&str]) -> TestResult {
    source.execute(INSERT).await?;
    let expected = count_orders(&mut source.root().await?).await?;
    for site in sites {
        let has_all = async || Ok((count_orders(&mut stack.lab().mysql(site).await?).await? == expected).then_some(()));
        eventually(&format!("{site} to have the source's rows"), STEP_TIMEOUT, has_all).await?;
    }
    stack.wait_for_source(SourceState::Following).await?;
    assert_eq!(writable_sites(stack).await?, [""; 0]);
    Ok(())
}

async fn count_orders(session: &mut mysql_async::Conn) -> TestResult<Option<u64>> {
    Ok(session.query_first("SELECT COUNT(*) FROM app.orders").await?)
}

/// Runs `cutover`, which must exit with `code` and print `text`.
async fn cut_over(stack: &Stack, arguments: &[&str], code: i32, text: &str) -> TestResult {
    let (found, output) = plugin(stack, &[&["cutover", "orders"], arguments].concat()).await?;
    assert!(found == Some(code) && output.contains(text), "{found:?}: {output}");
    Ok(())
}

/// Commits a row through the primary's Service.
async fn write_as_application(stack: &Stack) -> TestResult {
    let options = stack
        .lab()
        .mysql_opts_at(stack.service(), bloodraven_stack::lab::MysqlAccount::App);
    let write = async || Ok(Some(connect(&options).await?.query_drop(INSERT).await?));
    eventually("a write", STEP_TIMEOUT, write).await
}
