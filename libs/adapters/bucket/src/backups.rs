//! Stores, lists and deletes base backups.

use std::collections::BTreeMap;
use std::future::ready;
use std::io::{self, BufRead, Write};

use bloodraven_archive::{Blob, Entry, Manifest, Outline, Verification};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::{ObjectMeta, PutMode};

use crate::error::BucketError;
use crate::objects::{Bucket, CONCURRENT_DOCUMENTS, DOCUMENT_SUFFIX};

const MANIFESTS: &str = "manifests";
const VERIFICATIONS: &str = "verified";
const DATA: &str = "base";
const DATA_SUFFIX: &str = ".tar.zst.age";
const CONCURRENT_MANIFESTS: usize = 3;
/// Larger manifests are read one at a time. One has 4.6 MB for each TiB of its backup.
const SMALL_MANIFEST_BYTES: u64 = 1 << 20;

/// The base backups, and the history that leads to one entry.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// All backups, oldest first, without the digests of their parts.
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
            // The listing has succeeded, so a refusal is about this object, as for one in cold storage.
            Err(error) if error.is_unreadable_object() || matches!(error, BucketError::Access { .. }) => {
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
        // Retention deletes a verification before its manifest, so in this order it never looks like damage.
        let (manifests, verifications) = (self.list_manifests().await?, self.list(VERIFICATIONS, None).await?);
        for id in verifications.iter().filter_map(|name| id_of(name, DOCUMENT_SUFFIX)) {
            if !manifests.contains_key(id) {
                let error = self.damaged(&document_name(MANIFESTS, id), "is missing");
                catalog.damage.push(error.to_string());
            }
        }
        catalog.damage.dedup();
        self.read_backups(manifests, &mut catalog).await?;
        self.read_verifications(verifications, &mut catalog).await?;
        let (first, mut parent) = (catalog.first_entry().unwrap_or(u64::MAX), head.section.parent);
        while let Some(number) = parent.filter(|number| *number >= first)
            && let Some(entry) = catalog.tolerate(self.entry(number).await)?
        {
            parent = entry.section.parent.filter(|earlier| *earlier < number);
            catalog.parents.push(entry);
        }
        Ok(catalog)
    }

    /// Reads a backup's whole manifest.
    ///
    /// # Errors
    /// If it is missing or damaged.
    pub async fn manifest(&self, id: &str) -> Result<Manifest, BucketError> {
        let manifest = self.read_manifest(id).await?;
        manifest.ok_or_else(|| self.damaged(&document_name(MANIFESTS, id), "is missing"))
    }

    /// Passes a backup's tar file to `read`, as [`Bucket::download`] does.
    ///
    /// # Errors
    /// If the manifest or a part is missing or damaged, or `read` fails.
    pub async fn download_backup<T: Send + 'static>(
        &self,
        id: &str,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BucketError> {
        self.download(&self.manifest(id).await?.data, read).await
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
        let name = document_name(VERIFICATIONS, id);
        let unique_name = format!("{name}.{}", verification.time.as_microsecond());
        self.replace_document(&name, &unique_name, verification).await
    }

    /// Deletes the `expired` backups, the remains of earlier attempts, and the logs that precede all other backups.
    ///
    /// # Errors
    /// If the catalog has damage, since the unreadable objects may need those logs, or if a request fails. A backup
    /// that the store refuses to delete stays restorable, and does not keep the others from being deleted.
    pub async fn prune(&self, catalog: &Catalog, expired: &[&Manifest]) -> Result<(), BucketError> {
        if let Some(damage) = catalog.damage.first() {
            return Err(BucketError::Unusable(format!(
                "nothing is deleted until you repair the damage, or delete the affected backups from {MANIFESTS}/ and {VERIFICATIONS}/: {damage}"
            )));
        }
        let (expired, mut kept): (Vec<&Manifest>, Vec<&Manifest>) =
            catalog.backups.iter().partition(|backup| expired.contains(backup));
        let Some(&latest) = kept.last() else { return Ok(()) };
        let mut result = Ok(());
        for backup in expired {
            if backup.id < latest.id {
                let Err(error) = self.delete_documents(&backup.id).await else {
                    continue;
                };
                result = result.and(Err(error));
            }
            kept.push(backup);
        }
        // A later ID may belong to a backup that is still being written.
        let is_unused = |id: &str| id < latest.id.as_str() && kept.iter().all(|backup| backup.id != id);
        let first = kept
            .iter()
            .copied()
            .min_by_key(|backup| (backup.entry_before, backup.time))
            .unwrap_or(latest);
        result
            .and(
                self.delete(DATA, |name| id_of(name, DATA_SUFFIX).is_some_and(is_unused))
                    .await,
            )
            .and(self.delete_entries_before(first.entry_before).await)
            .and(self.delete_heads_before(first).await)
    }

    async fn delete_documents(&self, id: &str) -> Result<(), BucketError> {
        self.delete(VERIFICATIONS, |name| id_of(name, DOCUMENT_SUFFIX) == Some(id))
            .await?;
        let manifest = document_name(MANIFESTS, id);
        self.delete_objects(&manifest, vec![manifest.clone()]).await
    }

    pub(crate) async fn list_manifests(&self) -> Result<BTreeMap<String, ObjectMeta>, BucketError> {
        let manifests = self.send(MANIFESTS, || {
            let own = self.listing(MANIFESTS, None).try_filter_map(|(name, object)| {
                ready(Ok(name.strip_suffix(DOCUMENT_SUFFIX).map(|id| (id.to_owned(), object))))
            });
            own.try_collect()
        });
        manifests.await.map_err(|error| self.access_error(MANIFESTS, &error))
    }

    async fn read_manifest(&self, id: &str) -> Result<Option<Manifest>, BucketError> {
        let name = document_name(MANIFESTS, id);
        match self.read_document::<Manifest>(&name).await? {
            Some(other) if other.id != id => Err(self.damaged(
                &name,
                &format!("is altered (it is a copy of the manifest {})", other.id),
            )),
            manifest => Ok(manifest),
        }
    }

    /// Downloads only the manifests that are new or have changed.
    async fn read_backups(
        &self,
        mut listed: BTreeMap<String, ObjectMeta>,
        catalog: &mut Catalog,
    ) -> Result<(), BucketError> {
        let mut known = self.manifests.lock().await;
        known.retain(|id, (object, _)| listed.get(id) == Some(object));
        listed.retain(|id, _| !known.contains_key(id));
        let are_small = listed.values().all(|object| object.size <= SMALL_MANIFEST_BYTES);
        let reads = futures::stream::iter(listed).map(|(id, object)| async move {
            Ok(self.read_manifest(&id).await?.map(|mut backup| {
                backup.data.parts = Vec::new();
                (id, (object, backup))
            }))
        });
        let mut reads = reads.buffered(if are_small { CONCURRENT_MANIFESTS } else { 1 });
        while let Some(read) = reads.next().await {
            known.extend(catalog.tolerate(read)?.flatten());
        }
        catalog.backups = known.values().map(|(_, backup)| backup.clone()).collect();
        Ok(())
    }

    /// A backup has several in a store whose objects are not replaced.
    async fn read_verifications(&self, names: Vec<String>, catalog: &mut Catalog) -> Result<(), BucketError> {
        let of_backups = names.into_iter().filter_map(|name| {
            let id = id_of(&name, DOCUMENT_SUFFIX)?;
            let backup = catalog.backups.iter().find(|backup| backup.id == id)?;
            Some((format!("{VERIFICATIONS}/{name}"), backup.clone()))
        });
        let reads = futures::stream::iter(Vec::from_iter(of_backups)).map(|(name, backup)| async move {
            match self.read_document::<Verification>(&name).await? {
                Some(other) if !other.gtid_set.contains(&backup.gtid_set) => {
                    Err(self.damaged(&name, "is altered (it belongs to another backup)"))
                }
                verification => Ok(Some(backup.id).zip(verification)),
            }
        });
        let mut reads = reads.buffered(CONCURRENT_DOCUMENTS);
        while let Some(read) = reads.next().await {
            if let Some((id, verification)) = catalog.tolerate(read)?.flatten()
                && catalog
                    .verifications
                    .get(&id)
                    .is_none_or(|other| other.time < verification.time)
            {
                catalog.verifications.insert(id, verification);
            }
        }
        Ok(())
    }
}

/// The backup that an object belongs to. A number may follow the suffix.
fn id_of<'a>(name: &'a str, suffix: &str) -> Option<&'a str> {
    let (id, number) = name.split_once(suffix)?;
    number
        .bytes()
        .all(|byte| byte == b'.' || byte.is_ascii_digit())
        .then_some(id)
}

fn document_name(directory: &str, id: &str) -> String {
    format!("{directory}/{id}{DOCUMENT_SUFFIX}")
}
