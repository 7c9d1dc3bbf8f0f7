//! Reads and extends the journal.

use std::io::{self, Read};

use bloodraven_archive::{Blob, Entry};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::PutMode;

use crate::error::BucketError;
use crate::objects::{Bucket, CONCURRENT_DOCUMENTS, DOCUMENT_SUFFIX};

const JOURNAL: &str = "journal";
const SEGMENTS: &str = "binlog";
const NUMBER_DIGITS: usize = 12;

impl Bucket {
    /// The latest entry, or `None` if the archive is new.
    ///
    /// # Errors
    /// If the archive has another format or key, or the entry cannot be read.
    pub async fn head(&self) -> Result<Option<Entry>, BucketError> {
        self.check_format().await?;
        let copy = match self.read_head().await {
            Err(error) if error.is_unreadable_object() => Err(error),
            copy => Ok(copy?),
        };
        // A writer may have stopped between an entry and its copy.
        let known = copy
            .as_ref()
            .ok()
            .and_then(Option::as_ref)
            .map(|copy| entry_name(copy.number));
        let later = self.list(JOURNAL, known.as_deref()).await?;
        if let Some(number) = later.iter().filter_map(|name| number_of(name)).max() {
            return self.entry(number).await.map(Some);
        }
        let copy = copy?;
        // A new journal would reuse the entry numbers in the manifests, and be replayed on unrelated backups.
        if copy.is_none() && !self.list_manifests().await?.is_empty() {
            return Err(BucketError::Unusable(format!(
                "{} has base backups but no journal; put {JOURNAL}/ back, or set backup.url to a new prefix",
                self.url()
            )));
        }
        Ok(copy)
    }

    /// Reads one entry.
    ///
    /// # Errors
    /// If it is missing or damaged.
    pub async fn entry(&self, number: u64) -> Result<Entry, BucketError> {
        let name = entry_name(number);
        match self.read_document::<Entry>(&name).await? {
            Some(entry) if entry.number == number => Ok(entry),
            Some(entry) => Err(self.damaged(&name, &format!("is altered (it is a copy of entry {})", entry.number))),
            None => Err(self.damaged(&name, "is missing")),
        }
    }

    /// Reads these entries, in this order.
    pub fn entries(&self, numbers: Vec<u64>) -> BoxStream<'_, Result<Entry, BucketError>> {
        futures::stream::iter(numbers)
            .map(|number| self.entry(number))
            .buffered(CONCURRENT_DOCUMENTS)
            .boxed()
    }

    /// Adds an entry.
    ///
    /// # Errors
    /// [`BucketError::Conflict`] if its number is taken. After any error, the caller must read the head again.
    pub async fn append(&self, entry: &Entry) -> Result<(), BucketError> {
        self.write_document(&entry_name(entry.number), entry, PutMode::Create)
            .await?;
        self.write_head(entry).await
    }

    /// Records a later `complete_to` for the latest entry, so that an idle group need not add entries.
    ///
    /// # Errors
    /// [`BucketError::Conflict`] if it is no longer the latest.
    pub async fn refresh_head(&self, head: &Entry) -> Result<(), BucketError> {
        let next = entry_name(head.number + 1);
        if self.get(&next).await?.is_some() {
            return Err(BucketError::Conflict(self.url_of(&next)));
        }
        self.write_head(head).await
    }

    /// Stores the segment of a future entry. `id` must be unique, since another writer may get that entry.
    ///
    /// # Errors
    /// If the file cannot be read or stored.
    pub async fn upload_segment(
        &self,
        number: u64,
        id: &str,
        mut file: impl Read + Send + 'static,
    ) -> Result<Blob, BucketError> {
        let name = format!("{SEGMENTS}/{number:0NUMBER_DIGITS$}-{id}.binlog.zst.age");
        self.upload(name, move |output| io::copy(&mut file, output).map(drop))
            .await
    }

    pub(crate) async fn delete_entries_before(&self, first_kept: u64) -> Result<(), BucketError> {
        let is_earlier = |name: &str| number_of(name).is_some_and(|number| number < first_kept);
        // An immutable store may still protect the latest of them. No backup leads to the entries that remain.
        let entries = self.delete(JOURNAL, is_earlier).await;
        entries.and(self.delete(SEGMENTS, is_earlier).await)
    }
}

fn entry_name(number: u64) -> String {
    format!("{JOURNAL}/{number:0NUMBER_DIGITS$}{DOCUMENT_SUFFIX}")
}

/// The entry that an object belongs to. `None` for an object that is not ours.
fn number_of(name: &str) -> Option<u64> {
    let (number, rest) = name.split_at_checked(NUMBER_DIGITS)?;
    number
        .parse()
        .ok()
        .filter(|_| rest == DOCUMENT_SUFFIX || rest.contains(".binlog.zst.age."))
}
