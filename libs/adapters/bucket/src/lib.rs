//! Stores a backup archive in S3, Google Cloud Storage, Azure Blob Storage or a directory.
//!
//! ```text
//! bloodraven.json                               the format's version; the only object that is not encrypted
//! head.json.zst.age                             a copy of the latest entry, which also shows when that one is missing
//! heads/<countdown>.json.zst.age                the same, in a versioned or immutable bucket
//! journal/<number>.json.zst.age                 the entries
//! binlog/<number>-<id>.binlog.zst.age.<part>    their segments
//! manifests/<id>.json.zst.age                   the base backups
//! base/<id>.tar.zst.age.<part>                  their data directories
//! verified/<id>.json.zst.age                    their last verifications
//! ```
//!
//! Data is written before the document that refers to it, and deleted after it. An entry is created only if its number
//! is free, so two writers cannot both extend the journal.

mod backups;
mod blob;
mod connect;
mod error;
mod head;
mod journal;
mod key;
mod objects;

pub use backups::Catalog;
pub use connect::BucketOptions;
pub use error::BucketError;
pub use key::Key;
pub use objects::Bucket;
