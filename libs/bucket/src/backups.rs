//! Stores, lists and deletes base backups.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use bloodraven_archive::{Blob, Entry, Manifest, Outline, Verification};
use futures::StreamExt as _;
use object_store::PutMode;
use serde::de::DeserializeOwned;

use crate::error::BucketError;
use crate::objects::{Bucket, CONCURRENT_DOCUMENTS, DOCUMENT_SUFFIX};

const MANIFESTS: &str = "manifests";
const VERIFICATIONS: &str = "verified";
const DATA: &str = "base";
const DATA_SUFFIX: &str = ".tar.zst.age";

/// The base backups, and the history that leads to one entry.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// All backups, oldest first.
    pub backups: Vec<Manifest>,
    /// The last verification of each backup that has one.
    pub verifications: BTreeMap<String, Verification>,
    /// The objects that cannot be read. They do not prevent restores that do not need them.
    pub damage: Vec<String>,
    parents: Vec<Entry>,
}

impl Catalog {
    /// The history of `head`, which must be in the section for which the catalog was read.
    pub fn outline(&self, head: Entry) -> Outline {
        Outline::new(head, self.parents.clone())
    }

    /// The earliest entry that retention keeps.
    pub fn first_entry(&self) -> Option<u64> {
        self.backups.iter().map(|backup| backup.entry_before).min()
    }

    fn tolerate<T>(&mut self, read: Result<T, BucketError>) -> Result<Option<T>, BucketError> {
        match read {
            Err(error @ (BucketError::Damaged { .. } | BucketError::WrongKey(_))) => {
                self.damage.push(error.to_string());
                Ok(None)
            }
            read => read.map(Some),
        }
    }
}

impl Bucket {
    /// Reads the backups, and one entry for each section between the earliest of them and `head`.
    ///
    /// # Errors
    /// If the bucket is unreachable.
    pub async fn catalog(&self, head: &Entry) -> Result<Catalog, BucketError> {
        let mut catalog = Catalog::default();
        let ids = self.backup_ids().await?;
        let listed = BTreeSet::from_iter(&ids);
        // Retention deletes a verification before its manifest, so in this order it never looks like damage.
        for verified in self.document_ids(VERIFICATIONS).await? {
            if !listed.contains(&verified) {
                let error = self.damaged(&document_name(MANIFESTS, &verified), "is missing");
                catalog.damage.push(error.to_string());
            }
        }
        for (id, backup) in self.read_documents::<Manifest>(MANIFESTS, ids, &mut catalog).await? {
            if backup.id == id {
                catalog.backups.push(backup);
            } else {
                let problem = format!("is altered (it is a copy of the manifest {})", backup.id);
                catalog
                    .damage
                    .push(self.damaged(&document_name(MANIFESTS, &id), &problem).to_string());
            }
        }
        let ids = catalog.backups.iter().map(|backup| backup.id.clone()).collect();
        catalog.verifications = self.read_documents(VERIFICATIONS, ids, &mut catalog).await?;
        for backup in &catalog.backups {
            let verification = catalog.verifications.get(&backup.id);
            if verification.is_some_and(|verification| !verification.gtid_set.contains(&backup.gtid_set)) {
                catalog.verifications.remove(&backup.id);
                let name = document_name(VERIFICATIONS, &backup.id);
                let error = self.damaged(&name, "is altered (it belongs to another backup)");
                catalog.damage.push(error.to_string());
            }
        }
        let (first, mut parent) = (catalog.first_entry().unwrap_or(u64::MAX), head.section.parent);
        while let Some(number) = parent.filter(|number| *number >= first)
            && let Some(entry) = catalog.tolerate(self.entry(number).await)?
        {
            parent = entry.section.parent.filter(|earlier| *earlier < number);
            catalog.parents.push(entry);
        }
        Ok(catalog)
    }

    /// Stores the tar file that `write` produces on a thread of its own.
    ///
    /// # Errors
    /// If `write` fails, or the file cannot be stored.
    pub async fn upload_backup(
        &self,
        id: &str,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<Blob, BucketError> {
        self.upload(format!("{DATA}/{id}{DATA_SUFFIX}"), write).await
    }

    /// Makes a backup count.
    ///
    /// # Errors
    /// If the manifest cannot be stored.
    pub async fn commit_backup(&self, manifest: &Manifest) -> Result<(), BucketError> {
        self.write_document(&document_name(MANIFESTS, &manifest.id), manifest, PutMode::Create)
            .await
    }

    /// Records that a restore from this backup has succeeded.
    ///
    /// # Errors
    /// If the record cannot be stored.
    pub async fn record_verification(&self, id: &str, verification: &Verification) -> Result<(), BucketError> {
        self.write_document(&document_name(VERIFICATIONS, id), verification, PutMode::Overwrite)
            .await
    }

    /// Deletes the `expired` backups, the remains of earlier attempts, and the logs that precede all other backups.
    ///
    /// # Errors
    /// If the catalog has damage, since the unreadable objects may need those logs, or if a request fails.
    pub async fn prune(&self, catalog: &Catalog, expired: &[&Manifest]) -> Result<(), BucketError> {
        if let Some(damage) = catalog.damage.first() {
            return Err(BucketError::Unusable(format!(
                "nothing is deleted until you repair the damage, or delete the affected backups from {MANIFESTS}/ and {VERIFICATIONS}/: {damage}"
            )));
        }
        let kept: Vec<&Manifest> = catalog
            .backups
            .iter()
            .filter(|backup| !expired.contains(backup))
            .collect();
        let Some((first_entry, latest)) = kept.iter().map(|backup| backup.entry_before).min().zip(kept.last()) else {
            return Ok(());
        };
        // A later ID may belong to a backup that is still being written.
        let is_unused = |id: &str| id < latest.id.as_str() && kept.iter().all(|backup| backup.id != id);
        for (directory, suffix) in [
            (VERIFICATIONS, DOCUMENT_SUFFIX),
            (MANIFESTS, DOCUMENT_SUFFIX),
            (DATA, DATA_SUFFIX),
        ] {
            self.delete(directory, |name| {
                name.split_once(suffix).is_some_and(|(id, _)| is_unused(id))
            })
            .await?;
        }
        self.delete_entries_before(first_entry).await
    }

    pub(crate) async fn backup_ids(&self) -> Result<Vec<String>, BucketError> {
        self.document_ids(MANIFESTS).await
    }

    async fn document_ids(&self, directory: &str) -> Result<Vec<String>, BucketError> {
        let names = self.list(directory, None).await?;
        let ids = names.iter().filter_map(|name| name.strip_suffix(DOCUMENT_SUFFIX));
        Ok(ids.map(str::to_owned).collect())
    }

    async fn read_documents<T: DeserializeOwned>(
        &self,
        directory: &'static str,
        ids: Vec<String>,
        catalog: &mut Catalog,
    ) -> Result<BTreeMap<String, T>, BucketError> {
        let reads = futures::stream::iter(ids).map(|id| async move {
            let document = self.read_document(&document_name(directory, &id)).await?;
            Ok(document.map(|document| (id, document)))
        });
        let (mut reads, mut documents) = (reads.buffered(CONCURRENT_DOCUMENTS), BTreeMap::new());
        while let Some(read) = reads.next().await {
            documents.extend(catalog.tolerate(read)?.flatten());
        }
        Ok(documents)
    }
}

fn document_name(directory: &str, id: &str) -> String {
    format!("{directory}/{id}{DOCUMENT_SUFFIX}")
}
