//! Reads, writes, lists and deletes single objects and documents.

use std::io::Read as _;
use std::sync::Arc;

use bloodraven_archive::FORMAT_VERSION;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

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
        let store = options
            .connect()
            .map_err(|error| BucketError::Unusable(format!("cannot use the bucket {url:?}: {error}")))?;
        Ok(Self { store, url, key })
    }

    /// The bucket and the prefix.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Marks the prefix as an archive, and checks that the server honours conditional writes.
    ///
    /// # Errors
    /// If the bucket cannot be written, or would let two writers create the same object.
    pub async fn prepare(&self) -> Result<(), BucketError> {
        self.check_format().await?;
        let contents = serde_json::to_vec(&Format { format: FORMAT_VERSION }).map_err(std::io::Error::from)?;
        for _ in 0..2 {
            match self.put(FORMAT_OBJECT, contents.clone().into(), PutMode::Create).await {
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
        let read = async { self.store.get(&name.into()).await?.bytes().await };
        match read.await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            read => read.map(Some).map_err(|error| self.access_error(name, &error)),
        }
    }

    pub(crate) async fn put(&self, name: &str, contents: Bytes, mode: PutMode) -> Result<(), BucketError> {
        // The library reports every status 409 in this way, which Azure also uses for an immutable object.
        let is_create = mode == PutMode::Create;
        match self.store.put_opts(&name.into(), contents.into(), mode.into()).await {
            Err(object_store::Error::AlreadyExists { .. }) if is_create => {
                Err(BucketError::Conflict(self.url_of(name)))
            }
            written => written.map(drop).map_err(|error| self.access_error(name, &error)),
        }
    }

    pub(crate) async fn read_document<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, BucketError> {
        let Some(sealed) = self.get(name).await? else {
            return Ok(None);
        };
        let mut text = Vec::new();
        let read = self.key.unseal(&self.url_of(name), &*sealed)?.read_to_end(&mut text);
        let document = read.and_then(|_| Ok(serde_json::from_slice(&text)?));
        document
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
        match self.put(name, sealed.clone(), mode).await {
            // The client repeats a request whose response was lost.
            Err(BucketError::Conflict(_)) if self.get(name).await? == Some(sealed) => Ok(()),
            written => written,
        }
    }

    /// The sorted names of the directory's own objects that follow `after`.
    pub(crate) async fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<String>, BucketError> {
        let prefix = Path::from(directory);
        let listing = match after {
            Some(after) => self.store.list_with_offset(Some(&prefix), &after.into()),
            None => self.store.list(Some(&prefix)),
        };
        let own = listing.try_filter_map(|object| {
            // Not every server honours the offset.
            let is_later = after.is_none_or(|after| object.location > Path::from(after));
            let name = object
                .location
                .filename()
                .filter(|_| is_later && object.location.parts().count() == 2);
            std::future::ready(Ok(name.map(str::to_owned)))
        });
        let mut names: Vec<String> = own
            .try_collect()
            .await
            .map_err(|error| self.access_error(directory, &error))?;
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
        let paths = names.into_iter().map(Path::from);
        let mut results = self.store.delete_stream(futures::stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.access_error(prefix, &error)),
            }
        }
        Ok(())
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

    /// Only the innermost error has the cause. The outer ones repeat the request's URL, which may have a signature.
    fn access_error(&self, name: &str, error: &object_store::Error) -> BucketError {
        let chain = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let cause = chain.last().map(ToString::to_string).unwrap_or_default();
        // The rest of a provider's response can quote the signed request, including a session token.
        let cause = cause.split_inclusive("</Message>").next().unwrap_or_default();
        BucketError::Access {
            object: self.url_of(name),
            detail: Vec::from_iter(cause.split_whitespace()).join(" "),
        }
    }
}
