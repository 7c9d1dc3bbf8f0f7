//! The copy of the latest entry, which is written every few seconds.
//!
//! It is one object, unless the store refuses to replace objects or keeps each version. Then every copy is an object of
//! its own. Their names count down, so that a listing begins with the latest one.

use std::future::ready;

use bloodraven_archive::{Entry, Manifest};
use futures::{StreamExt as _, TryStreamExt as _};

use crate::error::BucketError;
use crate::objects::{Bucket, DOCUMENT_SUFFIX};

const HEAD: &str = "head.json.zst.age";
const HEADS: &str = "heads";
const MAX_NUMBER: u64 = 999_999_999_999;
const MAX_MICROSECONDS: i64 = 999_999_999_999_999_999;

impl Bucket {
    pub(crate) async fn write_head(&self, head: &Entry) -> Result<(), BucketError> {
        let number = MAX_NUMBER.saturating_sub(head.number);
        let time = MAX_MICROSECONDS - head.complete_to.map_or(0, |time| time.as_microsecond());
        self.replace_document(HEAD, &format!("{HEADS}/{number:012}-{time:018}{DOCUMENT_SUFFIX}"), head)
            .await
    }

    /// The latest readable copy. A store can have both kinds, because each process finds out for itself which to write.
    pub(crate) async fn read_head(&self) -> Result<Option<Entry>, BucketError> {
        let (mut copies, mut damage) = (Vec::<Entry>::new(), None);
        let added = self.latest_added_head().await?;
        for name in [Some(HEAD.to_owned()), added].into_iter().flatten() {
            match self.read_document::<Entry>(&name).await {
                Err(error) if error.is_unreadable_object() => damage = Some(error),
                copy => copies.extend(copy?),
            }
        }
        let latest = copies.into_iter().max_by_key(|copy| (copy.number, copy.complete_to));
        latest.map(Ok).or(damage.map(Err)).transpose()
    }

    /// Later copies are not needed either, but an immutable store would refuse to delete them.
    pub(crate) async fn delete_heads_before(&self, backup: &Manifest) -> Result<(), BucketError> {
        let mut names = self.list(HEADS, None).await?;
        names.retain(|name| microseconds_of(name).is_some());
        let last_kept = names
            .iter()
            .rposition(|name| microseconds_of(name) >= Some(backup.time.as_microsecond()));
        let earlier = names.iter().skip(last_kept.unwrap_or(0) + 1).rev();
        let earlier = earlier.map(|name| format!("{HEADS}/{name}")).collect();
        self.delete_objects(HEADS, earlier).await
    }

    async fn latest_added_head(&self) -> Result<Option<String>, BucketError> {
        // A directory, such as a downloaded archive, is listed in any order.
        let limit = if self.options.scheme() == "file" { usize::MAX } else { 1 };
        let names = self.send(HEADS, || {
            let own = self
                .listing(HEADS, None)
                .try_filter_map(|(name, _)| ready(Ok(microseconds_of(&name).map(|_| name))));
            own.take(limit).try_collect::<Vec<String>>()
        });
        let names = names.await.map_err(|error| self.access_error(HEADS, &error))?;
        Ok(names.iter().min().map(|name| format!("{HEADS}/{name}")))
    }
}

/// The copy's `complete_to`. `None` for an object that is not ours.
fn microseconds_of(name: &str) -> Option<i64> {
    let (number, time) = name.strip_suffix(DOCUMENT_SUFFIX)?.split_once('-')?;
    number.parse::<u64>().ok()?;
    MAX_MICROSECONDS.checked_sub(time.parse().ok()?)
}
