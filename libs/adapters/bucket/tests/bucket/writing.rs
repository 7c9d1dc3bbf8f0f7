//! The journal's writers, blobs and the stored bytes.

use std::{fs, io};

use bloodraven_archive::Entry;
use bloodraven_bucket::BucketError;

use crate::fixture::{Archive, HEAD, assert_fails, first_entry, options};

/// Of two writers, exactly one gets an entry's number.
#[tokio::test]
async fn one_of_two_writers_wins() {
    let archive = Archive::empty();
    let other = archive.open(&options(archive.bucket.url())).unwrap();
    assert_eq!(other.head().await.unwrap(), None);
    let (ours, mut theirs) = (first_entry(), first_entry());
    theirs.section.timeline.owner.uid = "uid-2".to_owned();
    let winner = match tokio::join!(archive.bucket.append(&ours), other.append(&theirs)) {
        (Ok(()), Err(BucketError::Conflict(_))) => ours,
        (Err(BucketError::Conflict(_)), Ok(())) => theirs,
        results => panic!("{results:?}"),
    };
    assert_eq!(other.entry(1).await.unwrap(), winner);
    assert_eq!(archive.head().await, winner);
}

/// An idle writer advances the head without adding objects, until another one extends the journal.
#[tokio::test]
async fn idle_writer_notices_another() {
    let (archive, mut head) = (Archive::empty(), first_entry());
    archive.bucket.append(&head).await.unwrap();
    head.complete_to = Some("2026-03-01T14:05:00Z".parse().unwrap());
    archive.bucket.refresh_head(&head).await.unwrap();
    assert_eq!((archive.head().await, archive.list("journal").len()), (head.clone(), 1));
    archive.bucket.append(&head.successor()).await.unwrap();
    assert_fails(archive.bucket.refresh_head(&head).await, "another process");
}

/// A blob of two parts is read back, and a missing last part is not taken for its end.
#[tokio::test]
async fn large_blob_is_divided() {
    let (archive, mut contents) = (Archive::empty(), vec![0; (8 << 20) + 1000]);
    aws_lc_rs::rand::fill(&mut contents).unwrap();
    let blob = archive
        .bucket
        .upload_segment(1, "s", io::Cursor::new(contents.clone()))
        .await
        .unwrap();
    let parts = [0, 1].map(|index| archive.path(&format!("{}.{index:08}", blob.name)));
    assert_eq!(
        blob.stored_bytes,
        parts.iter().map(|part| part.metadata().unwrap().len()).sum::<u64>()
    );
    assert!(archive.download(&blob).await.unwrap() == contents);
    fs::remove_file(&parts[1]).unwrap();
    assert_fails(archive.download(&blob).await, ".00000001 is missing");
}

/// The errors of the caller's files and of the bucket's directory end a transfer.
#[tokio::test]
async fn failed_transfer_is_reported() {
    let archive = Archive::empty();
    let (bucket, fail) = (&archive.bucket, || Err::<(), _>(io::Error::other("the disk is full")));
    assert_fails(
        bucket
            .upload_backup("a", move |file| file.write_all(b"half").and(fail()))
            .await,
        "disk is full",
    );
    assert_fails(
        bucket.download(&archive.upload("b").await, move |_| fail()).await,
        "disk is full",
    );
    fs::write(archive.path("binlog"), "").unwrap();
    assert_fails(bucket.upload_segment(1, "s", io::empty()).await, "cannot access");
}

/// Objects are plain age and zstd files, so that they can be read without Bloodraven.
#[tokio::test]
async fn objects_are_age_and_zstd() {
    let archive = Archive::filled().await;
    let key = fs::read_to_string(&archive.key_file).unwrap();
    let identity: age::x25519::Identity = key.lines().last().unwrap().parse().unwrap();
    let stored = |name| fs::read(archive.path(name)).unwrap();
    let plain = |name| zstd::decode_all(&age::decrypt(&identity, &stored(name)).unwrap()[..]).unwrap();
    assert_eq!(stored("bloodraven.json"), br#"{"format":1}"#);
    assert_eq!(plain("base/b2.tar.zst.age.00000000"), b"data");
    assert_eq!(serde_json::from_slice::<Entry>(&plain(HEAD)).unwrap().number, 3);
}

/// The spellings of a directory name one archive, and a missing parent is not created.
#[tokio::test]
async fn directory_has_several_spellings() {
    let archive = Archive::empty();
    let path = archive.path("my backups é%20").display().to_string();
    archive
        .open(&options(&path))
        .unwrap()
        .append(&first_entry())
        .await
        .unwrap();
    for url in [format!("file://{path}"), format!("FILE://{path}//")] {
        assert_eq!(
            archive.open(&options(&url)).unwrap().head().await.unwrap(),
            Some(first_entry())
        );
    }
    assert_fails(
        archive.open(&options(&format!("{path}/unmounted/orders"))),
        "cannot create the directory",
    );
}
