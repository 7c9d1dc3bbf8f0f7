//! Requests while the store is unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;

use crate::fixture::{Archive, assert_fails};
use crate::mock::{Mock, NO_RESPONSE, S3};

const LIMIT: Duration = Duration::from_secs(600);

/// Each kind of request outlasts an outage that is longer than the library's retries, even if it has taken effect.
#[tokio::test]
async fn an_operation_waits_for_the_store() {
    let outages = [
        ("PUT /backups/base/", 503),
        ("PUT /backups/manifests/", NO_RESPONSE),
        ("GET /backups/base/", 429),
        ("prefix=manifests", 500),
        ("POST ", 503),
    ];
    join_all(outages.map(async |(affected, status)| {
        let (is_over, mut s3) = (Arc::new(AtomicBool::new(false)), S3::default());
        let was_reported = Arc::clone(&is_over);
        let mock = Mock::start(move |request, body| match s3.respond(request, body) {
            _ if request.contains(affected) && !is_over.load(Ordering::SeqCst) => (status, Vec::new()),
            response => response,
        });
        let mut archive = Archive::on(&mock.await);
        archive.bucket = archive
            .bucket
            .for_operation(LIMIT, move |_| was_reported.store(true, Ordering::SeqCst));
        let archive = archive.fill().await;
        let (bucket, catalog) = (&archive.bucket, archive.catalog().await);
        bucket.prune(&catalog, &[&catalog.backups[0]]).await.unwrap();
        let data = bucket.download_backup("b3", |file| std::io::read_to_string(file));
        assert_eq!(data.await.unwrap(), "data");
        assert!(bucket.last_outage().is_some(), "{affected}");
    }))
    .await;
}

/// A refusal is not waited out, and an outage only up to the limit.
#[tokio::test]
async fn the_wait_ends() {
    let cases = [
        (403, LIMIT, "credentials"),
        (507, LIMIT, "free space"),
        (503, Duration::ZERO, "is available"),
    ];
    join_all(cases.map(async |(status, limit, advice)| {
        let archive = Archive::on(&Mock::start(move |_, _| (status, Vec::new())).await);
        let bucket = archive
            .bucket
            .for_operation(limit, |error| panic!("waited for: {error}"));
        assert_fails(bucket.entry(1).await, advice);
    }))
    .await;
}
