//! Stores that lock, keep or hide objects. The mocks respond as the providers' manuals describe.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bloodraven_archive::Verification;

use crate::fixture::{Archive, HEAD, assert_fails, entry_name};
use crate::mock::{AWS, Mock, S3, target};

const VERSIONED: &str = "x-amz-version-id: 3HL4kqtJlcpXroDTDmJ\r\n";

/// Uploads get a checksum once S3 demands one for Object Lock, and not before.
#[tokio::test]
async fn object_lock_gets_checksums() {
    let lacks_checksum = |request: &str| request.starts_with("PUT") && !request.contains("x-amz-checksum-sha256: ");
    let refusal = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required \
                   for Put Object requests with Object Lock parameters</Message></Error>";
    let (mock, _) = start(VERSIONED, move |_, request| {
        lacks_checksum(request).then_some((400, refusal))
    })
    .await;
    assert_eq!(Archive::on(&mock).fill().await.catalog().await.backups.len(), 2);
    assert_eq!(
        mock.requests().iter().filter(|request| lacks_checksum(request)).count(),
        1
    );
}

/// No object of a versioned bucket gets a second version, and the loss of the latest entry is still noticed.
#[tokio::test]
async fn versioned_bucket_gets_no_versions() {
    let (mock, s3) = start(VERSIONED, |_, _| None).await;
    let archive = Archive::on(&mock).fill().await;
    stay_idle(&archive, &mock).await;
    assert_eq!(count(&mock, "PUT", HEAD), 0);
    s3.lock().unwrap().objects.remove(&entry_name(3));
    assert_eq!(archive.head().await.number, 3);
}

/// In a bucket that forbids replacing an object, the journal, the head and the verifications all advance.
#[tokio::test]
async fn immutable_bucket_works() {
    for status in [403, 409] {
        let (mock, _) = start("", move |s3, request| {
            let replaces = request.starts_with("PUT") && !request.contains("if-none-match") && s3.has_target(request);
            replaces.then_some((status, "it is immutable"))
        })
        .await;
        let archive = Archive::on(&mock).fill().await;
        stay_idle(&archive, &mock).await;
        assert_eq!(count(&mock, "PUT", HEAD), 2);
        for time in ["2026-03-01T00:00:00Z", "2026-03-02T00:00:00Z"] {
            let verification = Verification {
                time: time.parse().unwrap(),
                gtid_set: archive.head().await.end,
            };
            let worker = archive.open(&mock.options("s3://backups", &AWS)).unwrap();
            worker.record_verification("b3", &verification).await.unwrap();
            assert_eq!(archive.catalog().await.verifications["b3"], verification);
        }
    }
}

/// Retention deletes the copies of the head that precede all backups, but never the latest one.
#[tokio::test]
async fn old_heads_are_deleted() {
    let (mock, s3) = start(VERSIONED, |_, _| None).await;
    let archive = Archive::on(&mock).fill().await;
    stay_idle(&archive, &mock).await;
    let (head, mut catalog) = (archive.head().await, archive.catalog().await);
    for (time, expected) in [("2026-03-01T14:05:04Z", 2), ("2026-03-09T00:00:00Z", 1)] {
        catalog.backups[0].time = time.parse().unwrap();
        archive.bucket.prune(&catalog, &[]).await.unwrap();
        assert_eq!(names(&s3, "heads/").len(), expected);
        assert_eq!(archive.head().await, head);
    }
}

/// An expired backup that the store still protects keeps its data and logs, while an earlier one is deleted.
#[tokio::test]
async fn protected_backup_does_not_stop_retention() {
    let (mock, s3) = start("", |_, _| None).await;
    let archive = Archive::on(&mock).fill().await;
    let mut latest = archive.catalog().await.backups[1].clone();
    (latest.id, latest.entry_before) = ("b4".to_owned(), 4);
    archive.bucket.commit_backup(&latest).await.unwrap();
    s3.lock().unwrap().protected.push("verified/b3");
    let catalog = archive.catalog().await;
    assert_fails(
        archive
            .bucket
            .prune(&catalog, &Vec::from_iter(&catalog.backups[..2]))
            .await,
        "protected",
    );
    assert_eq!(names(&s3, "base/"), ["base/b3.tar.zst.age.00000000"]);
    assert_eq!(names(&s3, "journal/"), [entry_name(3)]);
    assert_eq!(archive.catalog().await.backups, catalog.backups[1..]);
}

/// A store that denies access to missing objects works, and an object that is really denied is not taken for missing.
#[tokio::test]
async fn denied_object_may_be_missing() {
    let (mock, _) = start("", |s3, request| {
        let is_read = request.starts_with("GET") && !target(request).contains('?');
        (is_read && (!s3.has_target(request) || request.contains(&entry_name(2)))).then_some((403, "AccessDenied"))
    })
    .await;
    let archive = Archive::on(&mock);
    assert_eq!(archive.bucket.head().await.unwrap(), None);
    let archive = archive.fill().await;
    stay_idle(&archive, &mock).await;
    assert_fails(archive.bucket.entry(2).await, "AccessDenied");
    let (mock, _) = start("", |_, _| Some((403, "InvalidAccessKeyId"))).await;
    assert_fails(Archive::on(&mock).bucket.entry(1).await, "InvalidAccessKeyId");
}

/// A store without conditional writes is refused for that, and not for its credentials.
#[tokio::test]
async fn unimplemented_condition_is_named() {
    let (mock, _) = start("", |_, request| request.contains("if-none-match").then_some((501, ""))).await;
    assert_fails(
        Archive::on(&mock).bucket.prepare().await,
        "does not implement conditional writes",
    );
}

/// A catalog holds no digests, and downloads a manifest again only after it has changed.
#[tokio::test]
async fn manifests_are_downloaded_once() {
    let (mock, s3) = start("", |_, _| None).await;
    let archive = Archive::on(&mock).fill().await;
    let backups = archive.catalog().await.backups;
    assert_eq!(archive.catalog().await.backups, backups);
    assert_eq!(count(&mock, "GET", "manifests/"), 2);
    assert!(backups.iter().all(|backup| backup.data.parts.is_empty()));
    s3.lock()
        .unwrap()
        .objects
        .get_mut("manifests/b3.json.zst.age")
        .unwrap()
        .pop();
    assert_eq!(archive.catalog().await.backups, backups[..1]);
}

/// Advances the head three times, and requires that another process sees each step.
async fn stay_idle(archive: &Archive, mock: &Mock) {
    let (reader, mut head) = (
        archive.open(&mock.options("s3://backups", &AWS)).unwrap(),
        archive.head().await,
    );
    head.complete_to = Some("2026-03-01T14:05:00Z".parse().unwrap());
    for _ in 0..3 {
        archive.bucket.refresh_head(&head).await.unwrap();
        assert_eq!(reader.head().await.unwrap().as_ref(), Some(&head));
        head.complete_to = head.complete_to.map(|time| time + Duration::from_secs(5));
    }
}

async fn start(
    headers: &'static str,
    refuse: impl Fn(&S3, &str) -> Option<(u16, &'static str)> + Send + 'static,
) -> (Mock, Arc<Mutex<S3>>) {
    let s3 = Arc::<Mutex<S3>>::default();
    let shared = Arc::clone(&s3);
    let mock = Mock::start_with_headers(headers, move |request, body| {
        let mut s3 = shared.lock().unwrap();
        refuse(&s3, request).map_or_else(|| s3.respond(request, body), |(status, body)| (status, body.into()))
    });
    (mock.await, s3)
}

fn count(mock: &Mock, method: &str, prefix: &str) -> usize {
    let start = format!("{method} /backups/{prefix}");
    mock.requests()
        .iter()
        .filter(|request| request.starts_with(&start))
        .count()
}

fn names(s3: &Mutex<S3>, prefix: &str) -> Vec<String> {
    s3.lock()
        .unwrap()
        .objects
        .keys()
        .filter(|name| name.starts_with(prefix))
        .cloned()
        .collect()
}

/// A manifest that the store refuses to return counts as damage, and hides no other backup.
#[tokio::test]
async fn a_refused_manifest_affects_one_backup() {
    let (mock, _) = start("", |_, request| {
        (request.starts_with("GET") && request.contains("/b2.json")).then_some((403, "InvalidObjectState"))
    })
    .await;
    let catalog = Archive::on(&mock).fill().await.catalog().await;
    assert_eq!(Vec::from_iter(catalog.backups.iter().map(|backup| &backup.id)), ["b3"]);
    assert!(
        catalog
            .damage
            .iter()
            .any(|damage| damage.contains("InvalidObjectState"))
    );
}

/// A protected backup does not keep a later one from expiring.
#[tokio::test]
async fn a_protected_backup_keeps_no_later_one() {
    let (mock, s3) = start("", |_, _| None).await;
    let archive = Archive::on(&mock).fill().await;
    let mut latest = archive.catalog().await.backups[1].clone();
    (latest.id, latest.entry_before) = ("b4".to_owned(), 4);
    archive.bucket.commit_backup(&latest).await.unwrap();
    s3.lock().unwrap().protected.push("/b2.json");
    let catalog = archive.catalog().await;
    let expired = Vec::from_iter(&catalog.backups[..2]);
    assert_fails(archive.bucket.prune(&catalog, &expired).await, "protected");
    assert_eq!(
        Vec::from_iter(archive.catalog().await.backups.into_iter().map(|backup| backup.id)),
        ["b2", "b4"]
    );
}
