//! The requests for S3, Google Cloud Storage and Azure. Every client has the mock as its endpoint, and only those with
//! static keys are used: others would contact the cloud's metadata service.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;

use crate::fixture::{Archive, assert_fails, entry_name, first_entry};
use crate::mock::{AWS, Mock, target};

const AZURE: [(&str, &str); 2] = [
    ("AZURE_STORAGE_ACCOUNT_NAME", "tester"),
    ("AZURE_STORAGE_ACCOUNT_KEY", "c2VjcmV0\n"),
];

/// S3 gets a signed conditional create, under each spelling of the URL.
#[tokio::test]
async fn s3_creates_conditionally() {
    for url in [
        "s3://backups/shop/orders",
        "S3://backups/shop/orders/",
        "s3://backups//shop/orders//",
    ] {
        check_create(
            url,
            &AWS,
            412,
            ["if-none-match: *", "authorization: AWS4-HMAC-SHA256 Credential=tester/"],
        )
        .await;
    }
}

/// Google Cloud Storage gets a conditional create with a token that the client signs itself.
#[tokio::test]
async fn google_creates_conditionally() {
    let headers = ["x-goog-if-generation-match: 0", "authorization: Bearer ey"];
    check_create(
        "gs://backups/shop/orders",
        &[("GOOGLE_SERVICE_ACCOUNT_KEY", &google_key())],
        412,
        headers,
    )
    .await;
}

/// Azure gets a signed conditional create.
#[tokio::test]
async fn azure_creates_conditionally() {
    check_create(
        "az://backups/shop/orders",
        &AZURE,
        409,
        ["if-none-match: *", "authorization: SharedKey tester:"],
    )
    .await;
}

/// The configured endpoint overrides the environment's.
#[tokio::test]
async fn endpoint_overrides_the_environment() {
    let (archive, mock, other) = (
        Archive::empty(),
        Mock::store(200, 412).await,
        Mock::store(200, 412).await,
    );
    let options = mock.options(
        "s3://backups",
        &[AWS[0], AWS[1], ("AWS_ENDPOINT_URL_S3", &other.endpoint)],
    );
    archive.open(&options).unwrap().prepare().await.unwrap();
    assert!(other.requests().is_empty());
}

/// A server that lets an object be created twice is refused.
#[tokio::test]
async fn server_without_conditional_writes_is_refused() {
    let (archive, mock) = (Archive::empty(), Mock::store(200, 200).await);
    let bucket = archive.open(&mock.options("s3://backups", &AWS)).unwrap();
    assert_fails(bucket.prepare().await, "ignores conditional writes");
}

/// A create that takes effect despite an error does not conflict with its own repetition.
#[tokio::test]
async fn repeated_create_is_no_conflict() {
    let (archive, mock) = (Archive::empty(), Mock::store(503, 412).await);
    let bucket = archive.open(&mock.options("s3://backups", &AWS)).unwrap();
    bucket.append(&first_entry()).await.unwrap();
}

/// A server that ignores the start of a listing does not hide that the latest entry is missing.
#[tokio::test]
async fn listing_may_begin_too_early() {
    let archive = Archive::filled().await;
    let root = archive.path("");
    let listing = format!(
        "<ListBucketResult><Contents><Key>{}</Key><Size>1</Size>\
         <LastModified>2026-03-01T14:05:00Z</LastModified></Contents></ListBucketResult>",
        entry_name(2)
    );
    let mock = Mock::start(move |request, _| match target(request).strip_prefix("/backups/") {
        Some(object) => (200, std::fs::read(root.join(object)).unwrap()),
        None => (200, listing.clone().into()),
    });
    let bucket = archive.open(&mock.await.options("s3://backups", &AWS)).unwrap();
    assert_eq!(bucket.head().await.unwrap().unwrap().number, 3);
}

/// A refusal gives the server's reason without the quoted request, and is not blamed on another writer.
#[tokio::test]
async fn refusal_gives_the_reason() {
    let (archive, body) = (
        Archive::empty(),
        "<Error><Message>it is immutable</Message><Request>session-token</Request></Error>",
    );
    for status in [403, 409] {
        let mock = Mock::start(move |_, _| (status, body.into())).await;
        let bucket = archive.open(&mock.options("az://backups", &AZURE)).unwrap();
        assert!(
            !assert_fails(bucket.upload_backup("a", |_| Ok(())).await, "it is immutable").contains("session-token")
        );
    }
}

/// Missing, blank and incomplete credentials are refused before there is a client that could send a request.
#[tokio::test]
async fn missing_credentials_are_refused() {
    let (archive, mock) = (Archive::empty(), Mock::store(200, 412).await);
    for (url, variables, problem) in [
        ("s3://backups", &[][..], "AWS_ACCESS_KEY_ID"),
        (
            "s3://backups",
            &[("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "\n")],
            "AWS_ACCESS_KEY_ID",
        ),
        ("s3://backups", &AWS[..1], "SecretAccessKey"),
        ("gs://backups", &AWS, "GOOGLE_SERVICE_ACCOUNT_KEY"),
        ("az://backups", &AZURE[..1], "AZURE_STORAGE_ACCOUNT_KEY"),
    ] {
        assert_fails(archive.open(&mock.options(url, variables)), problem);
    }
    assert!(mock.requests().is_empty());
}

/// A Google key that is quoted twice, or is given in place of a path, does not appear in the error.
#[tokio::test]
async fn misplaced_google_key_is_not_quoted() {
    let (archive, mock, key) = (Archive::empty(), Mock::store(200, 412).await, google_key());
    for variable in [
        ("GOOGLE_SERVICE_ACCOUNT_KEY", json!(key).to_string().as_str()),
        ("GOOGLE_SERVICE_ACCOUNT", &key),
        ("GOOGLE_APPLICATION_CREDENTIALS", &key),
    ] {
        let message = assert_fails(
            archive.open(&mock.options("gs://backups", &[variable])),
            "cannot use the bucket",
        );
        assert!(!message.contains("PRIVATE KEY") && message.contains("GOOGLE_SERVICE_ACCOUNT_KEY"));
    }
}

/// An invalid URL or endpoint is refused with the valid forms, and without a secret that the URL has.
#[tokio::test]
async fn invalid_address_is_refused() {
    let (archive, mock) = (Archive::empty(), Mock::store(200, 412).await);
    for url in [
        "",
        "backups/orders",
        "file://",
        "file://backups",
        "s3://",
        "s3:///orders",
        "s3:/backups",
        "gcs://backups",
    ] {
        assert_fails(archive.open(&mock.options(url, &AWS)), "use s3://bucket/prefix");
    }
    for url in ["s3://id:hunter2@backups", "az://backups?sig=hunter2"] {
        assert!(!assert_fails(archive.open(&mock.options(url, &AWS)), "environment variables").contains("hunter2"));
    }
    let mut options = mock.options("s3://backups", &AWS);
    options.endpoint = Some(mock.endpoint.replace("http://", ""));
    assert_fails(archive.open(&options), "backup.endpoint");
}

/// A name or a key that HTTP cannot carry gives an error instead of a panic.
#[tokio::test]
async fn unsendable_request_is_an_error() {
    let (archive, mock) = (Archive::empty(), Mock::store(200, 412).await);
    for (url, id) in [("s3://my backups", "tester"), ("s3://backups", "two\nlines")] {
        let options = mock.options(url, &[("AWS_ACCESS_KEY_ID", id), AWS[1]]);
        assert_fails(async { archive.open(&options)?.prepare().await }.await, url);
    }
}

async fn check_create(url: &str, variables: &[(&str, &str)], conflict: u16, headers: [&str; 2]) {
    let (archive, mock) = (Archive::empty(), Mock::store(200, conflict).await);
    let bucket = archive.open(&mock.options(url, variables)).unwrap();
    bucket.append(&first_entry()).await.unwrap();
    let request = &mock.requests()[0];
    let path = target(request).replace("%2F", "/").replace("%2E", ".");
    assert_eq!(path, format!("/backups/shop/orders/{}", entry_name(1)));
    assert!(headers.iter().all(|header| request.contains(header)), "{request}");
    assert_fails(bucket.append(&first_entry()).await, "another process");
    assert_eq!(bucket.entry(1).await.unwrap(), first_entry());
    bucket.prepare().await.unwrap();
}

fn google_key() -> String {
    let der = KeyPair::generate(KeySize::Rsa2048).unwrap().as_der().unwrap();
    let pem = format!(
        "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n",
        BASE64_STANDARD.encode(der.as_ref())
    );
    json!({"private_key": pem, "private_key_id": "1", "client_email": "tester@example.invalid"}).to_string()
}
