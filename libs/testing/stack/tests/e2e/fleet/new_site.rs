//! A site that is being cloned does not delay an emergency failover.

use bloodraven_stack::Stack;
use bloodraven_stack::lab::{SiteOptions, SiteRole};
use bloodraven_types::Group;
use bloodraven_types::enums::ReclonePhase;
use serde_json::json;

use crate::fleet::fixture::*;
use crate::support::patch_spec;

/// The fourth server leaves the group, and returns empty under a new name.
const SPARE: &str = "sjc";
const NEW: &str = "fra";
const THROTTLE: &str = "SET GLOBAL clone_autotune_concurrency = OFF, GLOBAL clone_max_concurrency = 1, GLOBAL clone_max_data_bandwidth = 1";

/// Kills the primary as soon as the site's clone has begun.
async fn kill_during_clone(stack: &Stack, primary: &str, site: &str) -> TestResult {
    let is_cloning = |group: &Group| {
        let reclone = group.status.reclone.as_deref();
        reclone.is_some_and(|reclone| reclone.site.as_str() == site && reclone.phase == ReclonePhase::Cloning)
    };
    let group = stack.wait_until("the clone", SCENARIO_TIMEOUT, is_cloning).await?;
    println!("{:?}", group.status.reclone);
    Ok(stack.lab().kill(&mysqld(primary)).await?)
}

/// The primary dies during the first clone of a new candidate that has no sidecar yet, and another site takes over.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_site_does_not_delay_a_failover() -> TestResult {
    let mut options = options("new-site");
    options
        .lab
        .sites
        .push(SiteOptions::new(SPARE, SiteRole::PrimaryCandidate));
    let stack = start(options).await?;
    insert(&stack, IAD, 20).await?;
    let mut sites = stack.read_group().await?.spec.sites.clone();
    run(&stack, &format!("retire orders {SPARE}")).await?;
    patch_spec(&stack, &json!({ "sites": sites[..3] })).await?;
    stack.replace_volume(SPARE).await?;
    stack.kill_sidecar(SPARE).await?;
    as_root(&stack, SPARE, &[THROTTLE]).await?;
    wait_for_site(&stack, IAD, "with transactions", |site| {
        site.gtid_executed.as_deref() > Some("")
    })
    .await?;

    sites[3].name = NEW.into();
    patch_spec(&stack, &json!({ "sites": sites })).await?;
    kill_during_clone(&stack, IAD, NEW).await?;
    let run = wait_for_promotion(&stack, PDX).await?;
    assert!(run.ackers_heard.is_some(), "{run:#?}");
    assert_eq!(count_rows(&stack, PDX).await?, 20);
    Ok(stack.down().await?)
}

/// The primary dies during the reclone of a diverged site, after it has reserved that site's GTIDs with and without a tag,
/// and the replica that has received those GTIDs takes over.
#[tokio::test(flavor = "multi_thread")]
async fn reserved_gtids_do_not_delay_a_failover() -> TestResult {
    let stack = start(options("reserving").with_async().with_manual_rejoin()).await?;
    let errant = [
        "SET GLOBAL super_read_only = OFF; INSERT IGNORE INTO app.orders (id) VALUES (1000); \
         SET gtid_next = 'AUTOMATIC' /*!80300 ':batch' */; INSERT IGNORE INTO app.orders (id) VALUES (1001); \
         SET GLOBAL super_read_only = ON",
        THROTTLE,
    ];
    execute_with_retries(&stack, ORD, &errant).await?;
    wait_for_site(&stack, ORD, "diverged", |site| {
        site.divergent_transaction_count == Some(2)
    })
    .await?;
    let server = &stack.lab().site(ORD)?.server_uuid;
    run(&stack, &format!("reclone orders {ORD} --gtid-prefix {server}")).await?;
    kill_during_clone(&stack, IAD, ORD).await?;
    wait_for_promotion(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 0);
    Ok(stack.down().await?)
}
