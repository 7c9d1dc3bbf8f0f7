//! Groups that follow an outside source.

mod behaviour;
mod following;
mod generated;
mod groups;
mod migration;
mod problems;
mod providers;
mod reconnects;
mod seeding;
mod writers;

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

/// Runs `seed`, which must fail with each of the texts. Returns its output.
async fn assert_seed_refused(stack: &Stack, arguments: &[&str], texts: &[&str]) -> String {
    let refusal = stack
        .seed(arguments)
        .await
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default();
    assert!(!refusal.is_empty(), "the seed has succeeded");
    for text in texts {
        assert!(refusal.contains(text), "no {text:?} in: {refusal}");
    }
    refusal
}

/// Waits until a query gives the expected text on each of the sites.
async fn wait_for_value(stack: &Stack, sites: &[&str], query: &str, expected: &str) -> TestResult {
    for site in sites {
        let read = async || {
            let found: Option<String> = stack.lab().mysql(site).await?.query_first(query).await?;
            Ok(found.filter(|found| found == expected))
        };
        eventually(&format!("{query} to give {expected} on {site}"), STEP_TIMEOUT, read).await?;
    }
    Ok(())
}

/// The statements at the end of a message, which it tells the source's administrator to run.
fn advised_statements(message: &str) -> TestResult<&str> {
    let (_, advice) = message
        .split_once("run as its administrator: ")
        .ok_or(format!("no statement in: {message}"))?;
    Ok(advice.lines().next().unwrap_or_default())
}
