//! Reads which commits a segment of the archive contains.

use bloodraven_archive::{Commit, Segment};
use bloodraven_bucket::{Bucket, BucketError};
use bloodraven_mysql::binlog::copy_transactions;

pub(crate) async fn list_commits(bucket: &Bucket, segment: &Segment) -> Result<Vec<Commit>, BucketError> {
    let listing = bucket.download(&segment.data, |file| {
        let mut commits = Vec::new();
        copy_transactions(file, std::io::sink(), |header| {
            commits.push(Commit {
                gtid: header.gtid.clone(),
                time: header.time,
            });
            false
        })?;
        Ok(commits)
    });
    listing.await
}
