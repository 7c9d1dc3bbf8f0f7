//! Reads, writes, lists and deletes single objects and documents.

mod request;

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bloodraven_archive::{FORMAT_VERSION, Manifest};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use self::request::{OutagePolicy, demands_checksum, is_not_implemented, is_outage};
use crate::connect::BucketOptions;
use crate::error::BucketError;
use crate::key::Key;

const FORMAT_OBJECT: &str = "bloodraven.json";
pub(crate) const DOCUMENT_SUFFIX: &str = ".json.zst.age";
/// The number of documents that are read at the same time.
pub(crate) const CONCURRENT_DOCUMENTS: usize = 16;

/// One archive.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    url: String,
    pub(crate) key: Key,
    pub(crate) options: Arc<BucketOptions>,
    detected: Arc<Detected>,
    pub(crate) manifests: Arc<ManifestCache>,
    pub(crate) outage_policy: Option<Arc<OutagePolicy>>,
}

/// What the store's responses have shown about it.
#[derive(Default)]
struct Detected {
    /// The client for uploads, once the store has demanded a checksum.
    checksum_store: OnceLock<Arc<dyn ObjectStore>>,
    is_versioned: AtomicBool,
    is_immutable: AtomicBool,
}

#[derive(Serialize, Deserialize)]
struct Format {
    format: u32,
}

impl Bucket {
    /// Prepares the client, without sending a request.
    ///
    /// # Errors
    /// If the URL is invalid or credentials are missing.
    pub fn open(options: &BucketOptions, key: Key) -> Result<Self, BucketError> {
        bloodraven_archive::check_url(&options.url).map_err(BucketError::Unusable)?;
        let url = options.url.trim_end_matches('/').to_owned();
        Ok(Self {
            store: connect(options, &url)?,
            url,
            key,
            options: Arc::new(options.clone()),
            detected: Arc::default(),
            manifests: Arc::default(),
            outage_policy: None,
        })
    }

    /// The bucket and the prefix.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// False once the store has shown that it keeps each version of an object, or refuses to replace one.
    fn replaces_objects(&self) -> bool {
        !self.detected.is_versioned.load(Ordering::Relaxed) && !self.detected.is_immutable.load(Ordering::Relaxed)
    }

    /// Marks the prefix as an archive, and checks that the server honours conditional writes.
    ///
    /// # Errors
    /// If the bucket cannot be written, or would let two writers create the same object.
    pub async fn prepare(&self) -> Result<(), BucketError> {
        self.check_format().await?;
        let contents = serde_json::to_vec(&Format { format: FORMAT_VERSION }).map_err(std::io::Error::from)?;
        for _ in 0..2 {
            match self
                .send_put(FORMAT_OBJECT, &contents.clone().into(), PutMode::Create)
                .await
            {
                Err(BucketError::Conflict(_)) => return Ok(()),
                created => created?,
            }
        }
        Err(BucketError::Unusable(format!(
            "{} ignores conditional writes (If-None-Match), so two writers could corrupt the archive; upgrade the server",
            self.url
        )))
    }

    pub(crate) async fn check_format(&self) -> Result<(), BucketError> {
        match self.get(FORMAT_OBJECT).await?.map(|text| serde_json::from_slice(&text)) {
            None | Some(Ok(Format { format: FORMAT_VERSION })) => Ok(()),
            Some(Ok(Format { format })) => Err(BucketError::Unusable(format!(
                "{} has format {format}, and this release reads format {FORMAT_VERSION}; upgrade Bloodraven",
                self.url
            ))),
            Some(Err(error)) => Err(BucketError::Unusable(format!(
                "{} is truncated or altered ({error}); replace it with {{\"format\":{FORMAT_VERSION}}}",
                self.url_of(FORMAT_OBJECT)
            ))),
        }
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>, BucketError> {
        let path = Path::from(name);
        match self
            .send(name, || async { self.store.get(&path).await?.bytes().await })
            .await
        {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            // This is how S3 and Ceph report a missing object to a client that may list only a prefix.
            Err(object_store::Error::PermissionDenied { .. }) if self.is_unlisted(name).await => Ok(None),
            read => read.map(Some).map_err(|error| self.access_error(name, &error)),
        }
    }

    async fn is_unlisted(&self, name: &str) -> bool {
        let directory = name.split_once('/').map(|(directory, _)| Path::from(directory));
        let just_before = Path::from(name.strip_suffix(|_| true).unwrap_or_default());
        let next = self.send(name, || async {
            let sorted = self.store.list_with_offset(directory.as_ref(), &just_before);
            sorted
                .try_filter(|object| ready(object.location.as_ref() >= name))
                .try_next()
                .await
        });
        next.await
            .is_ok_and(|next| next.is_none_or(|object| object.location.as_ref() != name))
    }

    /// A request whose response was lost is repeated, and may be refused because its first attempt has succeeded.
    pub(crate) async fn put(&self, name: &str, contents: Bytes, mode: PutMode) -> Result<(), BucketError> {
        match self.send_put(name, &contents, mode).await {
            Err(BucketError::Conflict(_) | BucketError::Access { .. })
                if self
                    .get(name)
                    .await
                    .is_ok_and(|stored| stored.as_ref() == Some(&contents)) =>
            {
                Ok(())
            }
            written => written,
        }
    }

    async fn send_put(&self, name: &str, contents: &Bytes, mode: PutMode) -> Result<(), BucketError> {
        let (path, is_create) = (Path::from(name), mode == PutMode::Create);
        let request = || {
            let store = self.detected.checksum_store.get().unwrap_or(&self.store);
            store.put_opts(&path, contents.clone().into(), mode.clone().into())
        };
        let mut result = self.send(name, request).await;
        if result.as_ref().is_err_and(demands_checksum) {
            let store = connect(&self.options.with_checksums(), &self.url)?;
            self.detected.checksum_store.get_or_init(|| store);
            result = self.send(name, request).await;
        }
        match result {
            Ok(stored) => {
                // Google reports a generation for every object, and S3 reports "null" while versioning is suspended.
                let has_version = self.options.scheme() != "gs" && stored.version.is_some_and(|id| id != "null");
                self.detected.is_versioned.store(has_version, Ordering::Relaxed);
                Ok(())
            }
            // The library reports every status 409 in this way, which Azure also uses for an immutable object.
            Err(object_store::Error::AlreadyExists { .. }) if is_create => {
                Err(BucketError::Conflict(self.url_of(name)))
            }
            Err(error) if is_create && is_not_implemented(&error) => Err(BucketError::Unusable(format!(
                "{} does not implement conditional writes (If-None-Match), without which two writers could corrupt the \
                 archive; use another store",
                self.url
            ))),
            Err(error) => Err(self.access_error(name, &error)),
        }
    }

    pub(crate) async fn read_document<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, BucketError> {
        let Some(sealed) = self.get(name).await? else {
            return Ok(None);
        };
        // The parser reads to the end, and so notices a truncation, without holding the text of a large manifest.
        serde_json::from_reader(std::io::BufReader::new(self.key.unseal(&self.url_of(name), &*sealed)?))
            .map(Some)
            .map_err(|error| self.damaged(name, &format!("is truncated or altered ({error})")))
    }

    pub(crate) async fn write_document(
        &self,
        name: &str,
        document: &impl Serialize,
        mode: PutMode,
    ) -> Result<(), BucketError> {
        let sealed = Bytes::from(
            self.key
                .seal(Vec::new(), |output| output.write_all(&serde_json::to_vec(document)?))?,
        );
        self.put(name, sealed, mode).await
    }

    /// Replaces the document, or creates `unique_name` if the store would refuse that or keep each version. MinIO slows down
    /// with every version of an object, and some releases limit their number.
    pub(crate) async fn replace_document(
        &self,
        name: &str,
        unique_name: &str,
        document: &impl Serialize,
    ) -> Result<(), BucketError> {
        let may_replace = self.replaces_objects();
        if may_replace {
            match self.write_document(name, document, PutMode::Overwrite).await {
                Err(BucketError::Access { .. }) => {}
                replaced => return replaced,
            }
        }
        match self.write_document(unique_name, document, PutMode::Create).await {
            Err(BucketError::Conflict(_)) => {}
            created => created?,
        }
        // Only a store that accepts a new object has refused the replacement as such.
        self.detected.is_immutable.fetch_or(may_replace, Ordering::Relaxed);
        Ok(())
    }

    /// The directory's own objects that follow `after`, with their names.
    pub(crate) fn listing(
        &self,
        directory: &str,
        after: Option<&str>,
    ) -> BoxStream<'static, object_store::Result<(String, ObjectMeta)>> {
        let (prefix, after) = (Path::from(directory), after.map(Path::from));
        let listing = match &after {
            Some(after) => self.store.list_with_offset(Some(&prefix), after),
            None => self.store.list(Some(&prefix)),
        };
        let own = listing.try_filter_map(move |object| {
            // Not every server honours the offset.
            let is_later = after.as_ref().is_none_or(|after| object.location > *after);
            let name = object
                .location
                .filename()
                .filter(|_| is_later && object.location.parts().count() == 2);
            ready(Ok(name.map(str::to_owned).zip(Some(object))))
        });
        own.boxed()
    }

    /// The sorted names of [`Self::listing`].
    pub(crate) async fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<String>, BucketError> {
        let names = self.send(directory, || {
            self.listing(directory, after).map_ok(|(name, _)| name).try_collect()
        });
        let mut names: Vec<String> = names.await.map_err(|error| self.access_error(directory, &error))?;
        names.sort();
        Ok(names)
    }

    /// Deletes those of the directory's objects whose names match.
    pub(crate) async fn delete(&self, directory: &str, matches: impl Fn(&str) -> bool) -> Result<(), BucketError> {
        let names = self.list(directory, None).await?;
        let doomed = names.iter().filter(|name| matches(name));
        self.delete_objects(directory, doomed.map(|name| format!("{directory}/{name}")).collect())
            .await
    }

    /// Deletes those of the objects that exist. An error names their common `prefix`.
    pub(crate) async fn delete_objects(&self, prefix: &str, names: Vec<String>) -> Result<(), BucketError> {
        let paths: Vec<Path> = names.into_iter().map(Path::from).collect();
        let deletion = self.send(prefix, || async {
            let mut results = self
                .store
                .delete_stream(futures::stream::iter(paths.clone()).map(Ok).boxed());
            let mut outcome = Ok(());
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) if is_outage(&error) => return Err(error),
                    // A protected object must not keep the later ones.
                    Err(error) => outcome = outcome.and(Err(error)),
                }
            }
            outcome
        });
        deletion.await.map_err(|error| self.access_error(prefix, &error))
    }

    pub(crate) fn url_of(&self, name: &str) -> String {
        format!("{}/{name}", self.url)
    }

    pub(crate) fn damaged(&self, name: &str, problem: &str) -> BucketError {
        BucketError::Damaged {
            object: self.url_of(name),
            problem: problem.to_owned(),
        }
    }
}

fn connect(options: &BucketOptions, url: &str) -> Result<Arc<dyn ObjectStore>, BucketError> {
    options
        .connect()
        .map_err(|error| BucketError::Unusable(format!("cannot use the bucket {url:?}: {error}")))
}

/// The backups of the last catalog, each with the object from which it was read.
pub(crate) type ManifestCache = Mutex<BTreeMap<String, (ObjectMeta, Manifest)>>;
