//! Manual unfencing: the last lease holder stays writable, and any other site is fenced again.

use std::time::Duration;

use super::{
    FIRST, LEASE_DURATION, assert_fence_stays, fence_flags, lease, up, wait_for_lease_holder, wait_for_lease_release,
};
use crate::support::{as_root, eventually};

const UNFENCE: &str = "SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF";

/// PF-HEA-02: a fenced primary that an administrator makes writable reacquires the lease and stays writable, while a
/// second site that is made writable is fenced within seconds.
#[tokio::test(flavor = "multi_thread")]
async fn the_former_holder_stays_writable() {
    let stack = up("by-hand").await;
    wait_for_lease_holder(&stack).await;
    as_root(&stack, FIRST, &["SET GLOBAL super_read_only = ON"])
        .await
        .unwrap();
    wait_for_lease_release(&stack).await;
    as_root(&stack, FIRST, &[UNFENCE]).await.unwrap();
    assert_fence_stays(&stack, FIRST, false, false, LEASE_DURATION + Duration::from_secs(2)).await;
    let (holder, state) = lease(&stack).await;
    assert_eq!(state, "Held");
    assert!(holder.is_some_and(|holder| holder.starts_with("iad/")));

    as_root(&stack, "pdx", &[UNFENCE]).await.unwrap();
    let fenced = async || Ok(fence_flags(&stack, "pdx").await.0.then_some(()));
    eventually("a fence", Duration::from_secs(5), fenced).await.unwrap();
    stack.down().await.unwrap();
}
