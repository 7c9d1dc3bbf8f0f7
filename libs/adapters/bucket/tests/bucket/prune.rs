//! What retention deletes.

use std::fs;
use std::io::{self, Read as _};

use crate::fixture::{Archive, assert_fails};

/// Expired backups, earlier logs and failed uploads are deleted; a running upload and other people's files are not.
#[tokio::test]
async fn only_unused_objects_are_deleted() {
    let archive = Archive::filled().await;
    archive.upload("b1").await;
    archive.upload("b4").await;
    fs::create_dir(archive.path("base/other")).unwrap();
    for foreign in [
        "base/README",
        "base/other/a.tar.zst.age.00000000",
        "journal/000000000001.txt",
    ] {
        fs::write(archive.path(foreign), "").unwrap();
    }
    let catalog = archive.catalog().await;
    archive.bucket.prune(&catalog, &[&catalog.backups[0]]).await.unwrap();
    assert_eq!(
        archive.list("base"),
        ["README", "b3.tar.zst.age.00000000", "b4.tar.zst.age.00000000", "other"]
    );
    assert_eq!(archive.list("base/other").len(), 1);
    assert_eq!(archive.list("manifests"), ["b3.json.zst.age"]);
    assert_eq!(archive.list("verified"), ["b3.json.zst.age"]);
    assert_eq!(
        archive.list("journal"),
        ["000000000001.txt", "000000000003.json.zst.age"]
    );
    assert_eq!(archive.list("binlog"), ["000000000003-s.binlog.zst.age.00000000"]);
}

/// Nothing is deleted if no backup would remain.
#[tokio::test]
async fn last_backup_is_never_deleted() {
    let archive = Archive::filled().await;
    let catalog = archive.catalog().await;
    archive
        .bucket
        .prune(&catalog, &Vec::from_iter(&catalog.backups))
        .await
        .unwrap();
    assert_eq!((archive.list("manifests").len(), archive.list("journal").len()), (2, 3));
}

/// Deleting the manifest and the verification of an unreadable backup lets retention continue, as the error says.
#[tokio::test]
async fn deleting_the_manifest_unblocks_retention() {
    let archive = Archive::filled().await;
    fs::write(archive.path("verified/b2.json.zst.age"), "").unwrap();
    assert_fails(
        archive.bucket.prune(&archive.catalog().await, &[]).await,
        "from manifests/ and verified/",
    );
    fs::remove_file(archive.path("verified/b2.json.zst.age")).unwrap();
    fs::remove_file(archive.path("manifests/b2.json.zst.age")).unwrap();
    archive.bucket.prune(&archive.catalog().await, &[]).await.unwrap();
    assert_eq!((archive.list("verified").len(), archive.list("base").len()), (1, 1));
}

/// An upload deletes its parts at once if its source fails, or if the bucket refuses a part.
#[tokio::test]
async fn a_failed_upload_leaves_no_parts() {
    let archive = Archive::filled().await;
    fs::create_dir_all(archive.path("base/refused.tar.zst.age.00000001/occupied")).unwrap();
    let before = archive.list("base");
    for (id, reason) in [
        ("unreadable", "bad sector"),
        ("refused", "refused.tar.zst.age.00000001"),
    ] {
        let upload = archive.bucket.upload_backup(id, move |output| {
            // This does not compress, and is more than one part.
            io::copy(&mut fs::File::open("/dev/urandom")?.take(12 << 20), output)?;
            if id == "unreadable" {
                Err(io::Error::other(reason))
            } else {
                Ok(())
            }
        });
        assert_fails(upload.await, reason);
        assert_eq!(archive.list("base"), before);
    }
}
