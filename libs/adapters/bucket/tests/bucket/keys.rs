//! The key file.

use std::fs;

use bloodraven_bucket::Key;
use secrecy::ExposeSecret as _;

use crate::fixture::{Archive, assert_fails, first_entry};

/// With another key, the archive does not look empty, and nothing can be read or pruned.
#[tokio::test]
async fn wrong_key_is_named() {
    let archive = Archive::filled().await;
    let head = archive.head().await;
    fs::write(&archive.key_file, Key::generate().expose_secret()).unwrap();
    assert_fails(archive.bucket.head().await, "another key");
    let catalog = archive.bucket.catalog(&head).await.unwrap();
    assert_fails(archive.bucket.prune(&catalog, &[]).await, "another key");
    assert_fails(archive.download(&head.segment.unwrap().data).await, "another key");
}

/// A key that is added at the top takes effect without a restart, and the old one cannot read what it encrypts.
#[tokio::test]
async fn key_is_rotated() {
    let archive = Archive::empty();
    let (old, earlier) = (
        fs::read_to_string(&archive.key_file).unwrap(),
        archive.upload("a").await,
    );
    fs::write(&archive.key_file, format!("{}{old}", Key::generate().expose_secret())).unwrap();
    let later = archive.upload("b").await;
    for blob in [&earlier, &later] {
        assert_eq!(archive.download(blob).await.unwrap(), b"data");
    }
    fs::write(&archive.key_file, old).unwrap();
    assert_fails(archive.download(&later).await, "another key");
}

/// Line endings, indentation and a byte order mark do not change the key.
#[tokio::test]
async fn edited_key_file_is_read() {
    let archive = Archive::empty();
    archive.bucket.append(&first_entry()).await.unwrap();
    let text = fs::read_to_string(&archive.key_file).unwrap();
    let line = text.lines().last().unwrap();
    for spelling in [
        line.to_owned(),
        text.replace('\n', "\r\n"),
        format!("\u{feff}{text}"),
        format!("\n  {line}\t\n\n"),
    ] {
        fs::write(&archive.key_file, spelling).unwrap();
        assert_eq!(archive.head().await, first_entry());
    }
}

/// A file without a valid identity is refused, and the message does not quote it.
#[test]
fn invalid_key_file_is_refused() {
    let archive = Archive::empty();
    let text = fs::read_to_string(&archive.key_file).unwrap();
    let (comment, line) = text.trim().split_once('\n').unwrap();
    let public = comment.rsplit(' ').next().unwrap();
    for spelling in ["", comment, public, &line[..60], &format!("\"{line}\"")] {
        fs::write(&archive.key_file, spelling).unwrap();
        assert!(!assert_fails(Key::open(&archive.key_file), "age-keygen").contains(&line[20..40]));
    }
    assert_fails(Key::open(&archive.path("absent")), "absent");
}
