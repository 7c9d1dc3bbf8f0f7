//! Objects that are missing, truncated, altered or replaced by others.

use std::fs;

use bloodraven_archive::Cause;

use crate::fixture::{Archive, HEAD, assert_fails, entry_name};

/// A damaged entry is named.
#[tokio::test]
async fn damaged_entry_is_named() {
    let archive = Archive::filled().await;
    for _ in each_damage(&archive, &entry_name(2), &entry_name(1)) {
        assert_fails(archive.bucket.entry(2).await, &entry_name(2));
    }
}

/// Damage to the latest entry or to its copy does not make the archive look shorter.
#[tokio::test]
async fn head_survives_damage() {
    let archive = Archive::filled().await;
    let head = archive.head().await;
    for object in [HEAD, &entry_name(3)] {
        for _ in each_damage(&archive, object, &entry_name(2)) {
            assert_eq!(archive.head().await, head);
        }
    }
}

/// Backups without a journal are not a new archive, whose entry numbers would then seem to be theirs.
#[tokio::test]
async fn missing_journal_is_not_a_new_archive() {
    let archive = Archive::filled().await;
    fs::remove_dir_all(archive.path("journal")).unwrap();
    fs::remove_file(archive.path(HEAD)).unwrap();
    assert_fails(archive.bucket.head().await, "no journal");
}

/// A damaged part of a segment or a backup is named, even if the reader needs none of it.
#[tokio::test]
async fn damaged_part_is_named() {
    let archive = Archive::filled().await;
    for blob in [
        archive.head().await.segment.unwrap().data,
        archive.bucket.manifest("b3").await.unwrap().data,
    ] {
        let part = format!("{}.00000000", blob.name);
        for _ in each_damage(&archive, &part, "base/b2.tar.zst.age.00000000") {
            assert_fails(archive.bucket.download(&blob, |_| Ok(())).await, &part);
        }
        archive.download(&blob).await.unwrap();
    }
}

/// A backup with a damaged manifest counts neither as present nor as verified, and the others stay usable.
#[tokio::test]
async fn damaged_manifest_affects_one_backup() {
    let (archive, object) = (Archive::filled().await, "manifests/b3.json.zst.age");
    for _ in each_damage(&archive, object, "manifests/b2.json.zst.age") {
        let catalog = archive.catalog().await;
        assert_eq!(Vec::from_iter(catalog.backups.iter().map(|backup| &backup.id)), ["b2"]);
        assert_eq!(Vec::from_iter(catalog.verifications.keys()), ["b2"]);
        assert_fails(archive.bucket.prune(&catalog, &[]).await, object);
    }
}

/// A damaged verification does not count, so it cannot make the last verified backup expire.
#[tokio::test]
async fn damaged_verification_does_not_count() {
    let (archive, object) = (Archive::filled().await, "verified/b3.json.zst.age");
    for exists in each_damage(&archive, object, "verified/b2.json.zst.age") {
        let catalog = archive.catalog().await;
        assert_eq!(Vec::from_iter(catalog.verifications.keys()), ["b2"]);
        assert_eq!(catalog.damage.concat().contains(object), exists);
    }
}

/// Without the last entry of an earlier section, its backups give no window and nothing is deleted.
#[tokio::test]
async fn damaged_parent_ends_the_history() {
    let archive = Archive::filled().await;
    let parent = archive.head().await;
    let head = parent.begin_section(Cause::Promotion, parent.end.clone());
    archive.bucket.append(&head).await.unwrap();
    for _ in each_damage(&archive, &entry_name(3), &entry_name(2)) {
        let catalog = archive.catalog().await;
        assert_eq!(catalog.outline(head.clone()).window(&catalog.backups), None);
        assert_fails(archive.bucket.prune(&catalog, &[]).await, &entry_name(3));
    }
    let catalog = archive.catalog().await;
    assert!(catalog.outline(head).window(&catalog.backups).is_some());
}

/// A newer or unreadable format stops readers and writers, and a missing one stops neither.
#[tokio::test]
async fn other_format_is_refused() {
    let archive = Archive::filled().await;
    for (text, fix) in [
        (r#"{"format":2,"more":1}"#, "upgrade Bloodraven"),
        (r#"{"form"#, "replace it"),
    ] {
        fs::write(archive.path("bloodraven.json"), text).unwrap();
        assert_fails(archive.bucket.head().await, fix);
        assert_fails(archive.bucket.prepare().await, fix);
    }
    fs::remove_file(archive.path("bloodraven.json")).unwrap();
    assert_eq!(archive.head().await.number, 3);
    archive.bucket.prepare().await.unwrap();
}

/// Damages the object in each way in turn, and finally repairs it. Yields whether the object exists.
fn each_damage(archive: &Archive, object: &str, other: &str) -> impl Iterator<Item = bool> + use<> {
    let path = archive.path(object);
    let intact = fs::read(&path).unwrap();
    let mut versions = vec![
        None,
        Some(fs::read(archive.path(other)).unwrap()),
        Some([&intact[..], b"\n"].concat()),
    ];
    for position in [0, 40, intact.len() - 1] {
        let mut altered = intact.clone();
        altered[position] ^= 1;
        versions.extend([Some(altered), Some(intact[..position].to_vec())]);
    }
    std::iter::from_fn(move || {
        let version = versions.pop();
        match &version {
            Some(Some(bytes)) => fs::write(&path, bytes).unwrap(),
            Some(None) => fs::remove_file(&path).unwrap(),
            None => fs::write(&path, &intact).unwrap(),
        }
        version.map(|bytes| bytes.is_some())
    })
}
