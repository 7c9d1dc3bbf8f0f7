//! Sessions that would block a fence are detected before fencing, and a privileged client cannot write past the fence.

use std::time::Duration;

use bloodraven_messages::v1::Payload;
use bloodraven_stack::lab::MysqlAccount;
use bloodraven_stack::{FailoverRequest, Stack, StackOptions};
use bloodraven_types::{Fact, Group, Outcome, Timestamp, WaitReason};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use serde_json::json;

use crate::outcomes::{assert_stored, start_writer};
use crate::support::{
    TestResult, WAIT_TIMEOUT, WritableWatch, as_root, eventually, outcome_and_reason, verify_ledger, wait_for_event,
    wait_for_run, wait_for_write, wait_until_active, writable_sites,
};

/// An idle session's table lock and a long update each delay the request and are named in the status; the source stays
/// unfenced, no session is killed, and the run continues automatically when the blocker ends.
/// report: B16
#[tokio::test(flavor = "multi_thread")]
async fn fence_blockers_are_waited_for_in_admission() -> TestResult {
    let mut options = StackOptions::for_test("fence-would-block");
    options.lab.performance_schema = true;
    let stack = Stack::up(options).await?;
    let ledger = stack.start_ledger().await?;
    as_root(
        &stack,
        "iad",
        &[
            "CREATE TABLE app.held (id INT PRIMARY KEY, slept INT)",
            "INSERT INTO app.held VALUES (1, 0)",
        ],
    )
    .await?;

    let mut locking = Conn::new(stack.lab().mysql_opts("iad", MysqlAccount::App)?).await?;
    locking.query_drop("LOCK TABLES app.held WRITE").await?;
    let watch = WritableWatch::start(&stack, "iad")?;
    let asked = stack.request_failover("pdx").await?;
    wait_until_blocked_by(
        &stack,
        &asked,
        &format!("session {} of app: LOCK TABLES app.held WRITE", locking.id()),
    )
    .await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_unfenced(&stack, &asked, watch).await?;
    wait_for_write(&ledger).await?;
    // The session was not killed: it still responds and still holds its lock.
    locking.query_drop("UPDATE app.held SET slept = 1").await?;
    locking.query_drop("UNLOCK TABLES").await?;
    locking.disconnect().await?;
    let run = wait_for_run(&stack, &asked, Duration::from_secs(20)).await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    assert_eq!(writable_sites(&stack).await?, ["pdx"]);
    wait_until_active(&stack, "pdx").await?;

    let mut updating = Conn::new(stack.lab().mysql_opts("pdx", MysqlAccount::App)?).await?;
    let id = updating.id();
    // The update lasts until this session ends.
    let mut root = stack.lab().mysql("pdx").await?;
    root.query_drop("DO GET_LOCK('update', 0)").await?;
    let statement = "UPDATE app.held SET slept = 2 + GET_LOCK('update', 120)";
    let update = tokio::spawn(async move { updating.query_drop(statement).await });
    // A statement counts as long after a second.
    eventually("the update being a long one", WAIT_TIMEOUT, async || {
        let query =
            format!("SELECT 1 FROM performance_schema.processlist WHERE id = {id} AND command = 'Query' AND time >= 2");
        Ok(root.query_first::<u8, _>(query).await?)
    })
    .await?;
    let watch = WritableWatch::start(&stack, "pdx")?;
    let asked = stack.request_failover("iad").await?;
    wait_until_blocked_by(&stack, &asked, &format!("session {id} of app: UPDATE")).await?;
    assert_unfenced(&stack, &asked, watch).await?;
    root.disconnect().await?;
    update.await??;
    let run = wait_for_run(&stack, &asked, Duration::from_secs(20)).await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    assert_eq!(writable_sites(&stack).await?, ["iad"]);
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

async fn wait_until_blocked_by(stack: &Stack, asked: &FailoverRequest, session: &str) -> TestResult {
    let waits = |group: &Group| {
        asked.run(group).is_some_and(|run| {
            run.admission.wait_reason == Some(WaitReason::FenceWouldBlock)
                && run
                    .admission
                    .wait_detail
                    .as_ref()
                    .is_some_and(|detail| detail.contains(session))
        })
    };
    stack.wait_until(session, Duration::from_secs(10), waits).await?;
    let delayed = wait_for_event(stack, "PlannedFailoverAdmissionDelayed", session).await?;
    assert!(delayed.message.contains("FenceWouldBlock"), "{delayed:?}");
    Ok(())
}

/// Asserts that the run is still waiting, has recorded no fence, and that every probe found the source writable.
async fn assert_unfenced(stack: &Stack, asked: &FailoverRequest, watch: WritableWatch) -> TestResult {
    let group = stack.read_group().await?;
    let run = asked.run(&group).ok_or("no run")?;
    assert!(run.fence.is_none() && run.result.is_none(), "{run:#?}");
    let probes = watch.stop();
    assert!(!probes.is_empty() && probes.iter().all(|(_, writable)| *writable));
    Ok(())
}

/// When `root` writes over the source's Unix socket throughout a run, no row sent after the fence was verified is
/// acknowledged, and the target has every acknowledged row. The session cannot be killed, so the drain times out.
/// report: B21. spec: PF-DRN-01
#[tokio::test(flavor = "multi_thread")]
async fn a_privileged_client_cannot_write_after_the_fence() -> TestResult {
    let options = StackOptions::for_test("privileged")
        .without_sidecars()
        .with_spec("plannedFailover", json!({ "drainTimeout": "2s" }));
    let stack = Stack::up(options).await?;
    let ledger = stack.start_ledger().await?;
    as_root(&stack, "iad", &["CREATE TABLE app.privileged (id BIGINT PRIMARY KEY)"]).await?;
    let socket = stack.lab().site("iad")?.socket.display().to_string();
    let root = OptsBuilder::default().user(Some("root")).socket(Some(socket));
    let client = start_writer(root, "privileged");
    client.wait_for_writes(1, WAIT_TIMEOUT).await?;

    let asked = stack.request_failover("pdx").await?;
    let run = wait_for_run(&stack, &asked, Duration::from_secs(30)).await?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    let drain = run.drain.as_ref().ok_or("no drain")?;
    assert_eq!(drain.remaining_connections, Some(1), "{drain:?}");
    assert_eq!(writable_sites(&stack).await?, ["pdx"]);
    client.wait_for_errors(1, WAIT_TIMEOUT).await?;
    let written = client.stop().await;
    let error = written.errors.last().ok_or("nothing was refused")?;
    assert!(error.to_string().contains("super-read-only"), "{error}");

    let fenced = fence_verified_at(&stack, run.run_id).await?;
    let last = written.acknowledged.last().ok_or("nothing was acknowledged")?;
    let last = Timestamp::new(jiff::Timestamp::try_from(last.sent_at)?);
    println!(
        "{} rows, the last at {}, fenced at {}",
        written.acknowledged.len(),
        last.to_precise_string(),
        fenced.to_precise_string()
    );
    // The message's timestamp has millisecond precision.
    assert!(
        last <= fenced.after(Duration::from_millis(1)),
        "a row sent at {last:?} was acknowledged, fenced at {fenced:?}"
    );
    let mut target = stack.lab().mysql("pdx").await?;
    assert_stored(&written, &mut target, "privileged").await?;
    target.disconnect().await?;
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// Returns the time at which the fencer reported the verified fence.
async fn fence_verified_at(stack: &Stack, run: bloodraven_types::RunId) -> TestResult<Timestamp> {
    let timeline = stack.timeline(run).await?;
    let verified_at = timeline.messages.iter().find_map(|message| {
        let fenced = matches!(&message.payload, Payload::Fact(Fact::Fenced(_)));
        fenced.then_some(message.time)
    });
    verified_at.ok_or_else(|| "the fencer reported no fence".into())
}
