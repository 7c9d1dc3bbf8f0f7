//! Manual unfencing: the last lease holder stays writable, and any other site is fenced again.

use std::time::Duration;

use super::{FIRST, LEASE, holds, is_fenced, is_released, lease, stays, up};
use crate::support::{as_root, eventually};

const OPEN: &str = "SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF";

/// PF-HEA-02: a fenced primary that an administrator makes writable reacquires the lease and stays writable, while a
/// second site that is made writable is fenced within seconds.
#[tokio::test(flavor = "multi_thread")]
async fn the_former_holder_stays_open() {
    let stack = up("by-hand").await;
    holds(&stack).await;
    as_root(&stack, FIRST, &["SET GLOBAL super_read_only = ON"])
        .await
        .unwrap();
    is_released(&stack).await;
    as_root(&stack, FIRST, &[OPEN]).await.unwrap();
    stays(&stack, FIRST, false, false, LEASE + Duration::from_secs(2)).await;
    let (holder, state) = lease(&stack).await;
    assert_eq!(state, "Held");
    assert!(holder.is_some_and(|holder| holder.starts_with("iad/")));

    as_root(&stack, "pdx", &[OPEN]).await.unwrap();
    let fenced = async || Ok(is_fenced(&stack, "pdx").await.0.then_some(()));
    eventually("a fence", Duration::from_secs(5), fenced).await.unwrap();
    stack.down().await.unwrap();
}
