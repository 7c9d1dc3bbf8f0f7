//! What an administrator does to a server by hand: the one that held the lease last is opened, another one is not.

use std::time::Duration;

use super::{FIRST, LEASE, holds, is_fenced, is_released, lease, stays, up};
use crate::support::{as_root, eventually};

const OPEN: &str = "SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF";

/// PF-HEA-02: a failover has left the primary fenced, and an administrator opens it as he is told to: its sidecar takes the lease back, and it
/// stays open. A site that is opened beside it is fenced within moments.
#[tokio::test(flavor = "multi_thread")]
async fn the_former_holder_stays_open() {
    let stack = up("by-hand").await;
    holds(&stack).await;
    as_root(&stack, FIRST, &["SET GLOBAL super_read_only = ON"])
        .await
        .unwrap();
    is_released(&stack).await;
    as_root(&stack, FIRST, &[OPEN]).await.unwrap();
    stays(&stack, FIRST, (false, false), LEASE + Duration::from_secs(2)).await;
    let (holder, state) = lease(&stack).await;
    assert_eq!(state, "Held");
    assert!(holder.is_some_and(|holder| holder.starts_with("iad/")));

    as_root(&stack, "pdx", &[OPEN]).await.unwrap();
    let fenced = async || Ok(is_fenced(&stack, "pdx").await.0.then_some(()));
    eventually("a fence", Duration::from_secs(5), fenced).await.unwrap();
    stack.down().await.unwrap();
}
