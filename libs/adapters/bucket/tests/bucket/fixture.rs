//! An archive in a temporary directory.

use std::fmt::Display;
use std::fs;
use std::path::PathBuf;

use bloodraven_archive::{Blob, Entry, Manifest, Owner, Promotion, Segment, Verification};
use bloodraven_bucket::{Bucket, BucketError, BucketOptions, Catalog, Key};
use secrecy::ExposeSecret as _;
use tempfile::TempDir;

use crate::mock::{AWS, Mock};

pub(crate) const HEAD: &str = "head.json.zst.age";
const SERVER: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

pub(crate) struct Archive {
    pub(crate) bucket: Bucket,
    pub(crate) key_file: PathBuf,
    directory: TempDir,
}

impl Archive {
    pub(crate) fn empty() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let key_file = directory.path().join("key");
        fs::write(&key_file, Key::generate().expose_secret()).unwrap();
        let options = options(&format!("file://{}/archive", directory.path().display()));
        Self {
            bucket: Bucket::open(&options, Key::open(&key_file).unwrap()).unwrap(),
            key_file,
            directory,
        }
    }

    /// An empty archive in the mock's S3 bucket.
    pub(crate) fn on(mock: &Mock) -> Self {
        let mut archive = Self::empty();
        archive.bucket = archive.open(&mock.options("s3://backups", &AWS)).unwrap();
        archive
    }

    pub(crate) async fn filled() -> Self {
        Self::empty().fill().await
    }

    /// Adds the entries 1 to 3. The last two have a segment each, and the verified backups `b2` and `b3`.
    pub(crate) async fn fill(self) -> Self {
        let (archive, mut entry) = (self, first_entry());
        let bucket = &archive.bucket;
        bucket.prepare().await.unwrap();
        bucket.append(&entry).await.unwrap();
        for number in [2, 3] {
            let data = bucket.upload_segment(number, "s", &b"log"[..]).await.unwrap();
            entry = entry.successor();
            entry.segment = Some(Segment {
                data,
                ..Segment::default()
            });
            entry.end = format!("{SERVER}:1-{number}").parse().unwrap();
            bucket.append(&entry).await.unwrap();
            let id = format!("b{number}");
            let manifest = Manifest {
                id: id.clone(),
                data: archive.upload(&id).await,
                gtid_set: entry.end.clone(),
                entry_before: number,
                entry_after: number,
                ..Manifest::default()
            };
            bucket.commit_backup(&manifest).await.unwrap();
            let verification = Verification {
                time: manifest.time,
                gtid_set: manifest.gtid_set,
            };
            bucket.record_verification(&id, &verification).await.unwrap();
        }
        archive
    }

    /// Another client with the same key.
    pub(crate) fn open(&self, options: &BucketOptions) -> Result<Bucket, BucketError> {
        Bucket::open(options, Key::open(&self.key_file)?)
    }

    pub(crate) fn path(&self, object: &str) -> PathBuf {
        self.directory.path().join("archive").join(object)
    }

    pub(crate) fn list(&self, directory: &str) -> Vec<String> {
        let files = fs::read_dir(self.path(directory)).unwrap();
        let mut names = Vec::from_iter(files.map(|file| file.unwrap().file_name().into_string().unwrap()));
        names.sort();
        names
    }

    pub(crate) async fn head(&self) -> Entry {
        self.bucket.head().await.unwrap().unwrap()
    }

    pub(crate) async fn catalog(&self) -> Catalog {
        self.bucket.catalog(&self.head().await).await.unwrap()
    }

    pub(crate) async fn upload(&self, id: &str) -> Blob {
        self.bucket
            .upload_backup(id, |file| file.write_all(b"data"))
            .await
            .unwrap()
    }

    pub(crate) async fn download(&self, blob: &Blob) -> Result<Vec<u8>, BucketError> {
        let mut bytes = Vec::new();
        self.bucket
            .download(blob, move |file| file.read_to_end(&mut bytes).map(|_| bytes))
            .await
    }
}

pub(crate) fn options(url: &str) -> BucketOptions {
    BucketOptions {
        url: url.to_owned(),
        ..BucketOptions::default()
    }
}

pub(crate) fn first_entry() -> Entry {
    let owner = Owner {
        group: "shop/orders".to_owned(),
        uid: "uid-1".to_owned(),
    };
    let primary = Promotion {
        site: "iad".to_owned(),
        server_uuid: SERVER.to_owned(),
        gtid_set: Default::default(),
    };
    Entry::first(owner, primary, Default::default(), Default::default())
}

pub(crate) fn entry_name(number: u64) -> String {
    format!("journal/{number:012}.json.zst.age")
}

/// Returns the message of the error, which must have this text.
#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, impl Display>, text: &str) -> String {
    let message = result
        .err()
        .map_or_else(|| "no error".to_owned(), |error| error.to_string());
    assert!(message.contains(text), "expected {text:?}, got: {message}");
    message
}
