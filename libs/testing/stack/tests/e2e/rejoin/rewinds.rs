//! A crashed primary is rewound, or else recloned, or else left alone.

use bloodraven_ledger::Options;

use super::*;

/// What a fence does to a waiting commit.
const KILL_AND_AWAIT_COMMIT: [&str; 4] = [
    "KILL $",
    "SET GLOBAL rpl_semi_sync_source_enabled = OFF, GLOBAL rpl_semi_sync_source_enabled = ON",
    "SELECT * FROM app.orders FOR SHARE",
    // InnoDB writes the commit record lazily. After a crash without it, the transaction is prepared, and can be rewound.
    "FLUSH LOCAL ENGINE LOGS",
];

/// Crashes in a row under contended updates need no command and lose nothing. `BLOODRAVEN_CRASHES` sets their number.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_survives_crashes_in_a_row() -> TestResult {
    let crashes = std::env::var("BLOODRAVEN_CRASHES").map_or(Ok(3), |count| count.parse())?;
    let stack = start_group(options("crashes")).await?;
    let ledger = stack
        .start_ledger_with(&Options {
            transaction_rate: 50,
            ..stack.ledger_options()
        })
        .await?;
    let mut before = None;
    for number in 1..=crashes {
        let primary = stack.wait_until_settled().await?;
        stack.wait_for_writes(&ledger, 50, SCENARIO_TIMEOUT).await?;
        stack.lab().kill(&mysqld(&primary)).await?;
        let is_rewound = stack.start_server(&primary).await?;
        before = Some(stack.wait_for_emergency(before, SCENARIO_TIMEOUT).await?.run_id);
        let reclone = wait_until_redundant(&stack)
            .await?
            .status
            .reclone
            .map(|reclone| reclone.start_time);
        println!("crash {number} of {primary}: rewound: {is_rewound}, last reclone: {reclone:?}");
    }
    crate::support::verify_ledger(&stack, ledger).await?;
    assert_rejoined(&stack).await.map(drop)
}

/// A rewind that is killed after any of its steps is completed by the next start, and its tail stays saved.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_rewind_is_completed() -> TestResult {
    let stack = start_group(automatic("rewind-kills")).await?;
    let site = &crash_during(
        &stack,
        "FLUSH LOCAL BINARY LOGS; BEGIN; UPDATE app.orders SET n = 7; SAVEPOINT s; COMMIT",
        &[],
    )
    .await?;
    let file = |name| Ok::<_, bloodraven_stack::lab::LabError>(stack.lab().site(site)?.socket.with_file_name(name));
    let wait_for_file = async |name, text| {
        let has_text = async || Ok(std::fs::read_to_string(file(name)?)?.contains(text).then_some(()));
        eventually(name, SCENARIO_TIMEOUT, has_text).await
    };
    // The script dies after its request, and the sidecar after it has saved the tail.
    stack.kill_sidecar(site).await?;
    let mut script = stack.rewind_command(site)?.spawn()?;
    wait_for_file("rewind.request", "-").await?;
    script.kill().await?;
    stack.start_sidecar(site)?;
    wait_for_file("rewind.answer", "cut").await?;
    stack.kill_sidecar(site).await?;
    // The answer that is left behind is not for the next request.
    assert!(
        stack
            .rewind_command(site)?
            .output()
            .await?
            .stderr
            .starts_with(b"rewind: no answer")
    );
    // Both die after the cut, and the server after its recovery.
    stack.start_sidecar(site)?;
    // The script may give up before the sidecar has started.
    eventually("the cut", SCENARIO_TIMEOUT, async || {
        let script = stack.rewind_command(site)?.output().await?;
        Ok(script.stderr.starts_with(b"rewind: truncated").then_some(()))
    })
    .await?;
    stack.kill_sidecar(site).await?;
    stack.start_sidecar(site)?;
    assert!(!stack.start_server(site).await?);
    stack.lab().kill(&mysqld(site)).await?;
    assert!(!stack.start_server(site).await?);
    assert_eq!(assert_rejoined(&stack).await?.status.reclone, None);
    assert!(
        print_saved_tail(&stack, site)
            .await?
            .contains("UPDATE app.orders: id=1, n=0 -> n=7")
    );
    Ok(())
}

pub(super) async fn assert_saved_and_recloned(
    stack: &Stack,
    statements: &'static str,
    meanwhile: &[&str],
    saved: &str,
) -> TestResult {
    let site = crash_during(stack, statements, meanwhile).await?;
    stack.start_server(&site).await?;
    let reclone = assert_rejoined(stack).await?.status.reclone;
    assert!(
        reclone.is_some_and(|reclone| reclone.site.as_str() == site),
        "{statements}"
    );
    let printed = print_saved_tail(stack, &site).await?;
    assert!(printed.contains(saved), "{printed}");
    Ok(())
}

/// A tail that InnoDB has committed stays visible after a cut or a rotation, so the site is recloned.
#[tokio::test(flavor = "multi_thread")]
async fn a_committed_tail_is_saved_and_recloned() -> TestResult {
    let stack = start_group(automatic("rewind-committed")).await?;
    assert_saved_and_recloned(&stack, INCREMENT, &KILL_AND_AWAIT_COMMIT, "-> n=1").await?;
    let rotate = [&KILL_AND_AWAIT_COMMIT[..], &["FLUSH LOCAL BINARY LOGS"]].concat();
    assert_saved_and_recloned(&stack, INCREMENT, &rotate, "-> n=1").await
}

/// DDL, an XA transaction and a compressed transaction are not cut, but saved for a reclone.
#[tokio::test(flavor = "multi_thread")]
async fn other_tails_are_saved_and_recloned() -> TestResult {
    let stack = start_group(automatic("rewind-others")).await?;
    for (statements, saved) in [
        ("ALTER TABLE app.orders ADD late INT", "ADD late INT"),
        (
            "XA START 'x'; UPDATE app.orders SET n = 2; XA END 'x'; XA PREPARE 'x'",
            "XA START",
        ),
        (
            "SET binlog_transaction_compression = ON; UPDATE app.orders SET n = 3",
            "-> n=3",
        ),
    ] {
        assert_saved_and_recloned(&stack, statements, &[], saved).await?;
    }
    Ok(())
}

/// A server that started without its sidecar's answer is recloned once the sidecar has saved its tail.
#[tokio::test(flavor = "multi_thread")]
async fn no_tail_is_discarded_before_it_is_saved() -> TestResult {
    let stack = start_group(automatic("rewind-missed")).await?;
    crash_during(&stack, INCREMENT, &[]).await?;
    stack.kill_sidecar(IAD).await?;
    assert!(!stack.start_server(IAD).await?);
    assert_left_diverged(&stack, IAD).await?;
    stack.start_sidecar(IAD)?;
    assert_rejoined(&stack).await?;
    assert!(print_saved_tail(&stack, IAD).await?.contains("-> n=1"));
    Ok(())
}

/// An administrator's write after a rewind is not mistaken for the saved tail.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_after_a_rewind_is_kept() -> TestResult {
    let stack = start_group(automatic("rewind-reuse")).await?;
    crash_during(&stack, "UPDATE app.orders SET n = 7", &[]).await?;
    stack.rewind_command(IAD)?.output().await?;
    run(&stack, "pause orders iad").await?;
    stack.start_server(IAD).await?;
    let write =
        "SET GLOBAL rpl_semi_sync_source_enabled = OFF, GLOBAL super_read_only = OFF; UPDATE app.orders SET n = 1";
    execute_with_retries(&stack, IAD, &[write, "SET GLOBAL super_read_only = ON"]).await?;
    run(&stack, "resume orders iad").await?;
    assert_left_diverged(&stack, IAD).await?;
    assert!(print_saved_tail(&stack, IAD).await?.contains("-> n=7"));
    Ok(())
}

/// A write to a table that cannot roll back is not cut, which would hide it.
#[tokio::test(flavor = "multi_thread")]
async fn a_myisam_write_is_not_cut() -> TestResult {
    let stack = start_group(automatic("rewind-myisam")).await?;
    as_root(&stack, IAD, &["ALTER TABLE app.orders ENGINE = MyISAM"]).await?;
    crash_during(&stack, INCREMENT, &[]).await?;
    assert!(!stack.start_server(IAD).await?);
    wait_for_site(&stack, IAD, "diverged", |site| site.divergent_gtid.is_some()).await
}

/// Without `sidecar.keyring-file`, an encrypted tail can be neither cut nor saved, so the site stays diverged. `errant` still prints it.
#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_tail_is_left_alone() -> TestResult {
    let mut options = automatic("rewind-encrypted");
    options.lab.keyrings = true;
    let stack = start_group(options).await?;
    as_root(&stack, IAD, &["SET PERSIST binlog_encryption = ON"]).await?;
    crash_during(&stack, INCREMENT, &[]).await?;
    assert!(!stack.start_server(IAD).await?);
    assert_left_diverged(&stack, IAD).await
}

/// A tail that clients were told is committed waits for an administrator.
#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_tail_is_left_alone() -> TestResult {
    let stack = start_group(options("rewind-async").with_async().with_network()).await?;
    let _cut = stack.network()?.cut_replicas_of(IAD);
    as_root(&stack, IAD, &[INCREMENT]).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert!(!stack.start_server(IAD).await?);
    assert_left_diverged(&stack, IAD).await
}

/// A server that the failover needs starts with all of its transactions, and writes resume.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_needed_starts_unchanged() -> TestResult {
    let stack = start_group(automatic("rewind-needed")).await?;
    stack.lab().kill(&mysqld(PDX)).await?;
    insert(&stack, IAD, 5).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    assert!(!stack.start_server(IAD).await?);
    wait_for_commit(&stack, IAD).await?;
    assert_eq!(count_rows(&stack, IAD).await?, 6);
    Ok(())
}
