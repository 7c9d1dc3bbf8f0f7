//! Builds the client for a bucket's URL.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};
use secrecy::{ExposeSecret as _, SecretString};

type Failure = Box<dyn std::error::Error>;

/// Enough for a part at 1 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// Where the archive is, and how to access it.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    /// `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or `file:///directory`.
    pub url: String,
    /// The address of a server other than the provider's.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// CA certificates (PEM) to trust in addition to the public ones.
    pub ca_file: Option<PathBuf>,
    /// The providers' environment variables, such as `AWS_ACCESS_KEY_ID`.
    pub environment: BTreeMap<String, SecretString>,
    /// Whether the client may get credentials from the platform, which includes the instance metadata service.
    pub workload_identity: bool,
}

impl BucketOptions {
    pub(crate) fn scheme(&self) -> String {
        let scheme = self.url.split_once("://").map_or("file", |(scheme, _)| scheme);
        scheme.to_ascii_lowercase()
    }

    /// Not the default, because some S3 servers reject the header.
    pub(crate) fn with_checksums(&self) -> Self {
        let mut options = self.clone();
        options
            .environment
            .insert("AWS_CHECKSUM_ALGORITHM".to_owned(), "sha256".into());
        options
    }

    pub(crate) fn connect(&self) -> Result<Arc<dyn ObjectStore>, Failure> {
        let rest = self.url.split_once("://").map_or(self.url.as_str(), |(_, rest)| rest);
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let store = match (self.scheme().as_str(), bucket.is_empty()) {
            ("file", true) if !rest.is_empty() => return open_directory(Path::new(rest)),
            ("s3", false) => self.connect_to_s3(bucket)?,
            ("gs", false) => self.connect_to_google(bucket)?,
            ("az", false) => self.connect_to_azure(bucket)?,
            _ => {
                return Err(
                    "use s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///directory".into(),
                );
            }
        };
        Ok(Arc::new(PrefixStore::new(
            store,
            object_store::path::Path::parse(prefix.trim_matches('/'))?,
        )))
    }

    fn connect_to_s3(&self, bucket: &str) -> Result<Box<dyn ObjectStore>, Failure> {
        let own = [
            (AmazonS3ConfigKey::S3Endpoint, &self.endpoint),
            (AmazonS3ConfigKey::Region, &self.region),
        ];
        let settings = self.settings("AWS_", &own);
        let keys = [AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::SecretAccessKey];
        self.require_credentials(&settings, &keys, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")?;
        let builder = AmazonS3Builder::new()
            .with_client_options(self.client()?)
            .with_retry(retry());
        let builder = settings
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(key, value));
        Ok(Box::new(builder.with_bucket_name(bucket).build()?))
    }

    fn connect_to_google(&self, bucket: &str) -> Result<Box<dyn ObjectStore>, Failure> {
        let settings = self.settings("GOOGLE_", &[(GoogleConfigKey::BaseUrl, &self.endpoint)]);
        let keys = [
            GoogleConfigKey::ServiceAccountKey,
            GoogleConfigKey::ServiceAccount,
            GoogleConfigKey::ApplicationCredentials,
        ];
        self.require_credentials(&settings, &keys, "GOOGLE_SERVICE_ACCOUNT_KEY")?;
        let builder = GoogleCloudStorageBuilder::new()
            .with_client_options(self.client()?)
            .with_retry(retry());
        let builder = settings
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(key, value));
        // The library's message can quote the variable, and with it the private key.
        let store = builder.with_bucket_name(bucket).build().map_err(|_| {
            "the GOOGLE_ variables are invalid; set either GOOGLE_SERVICE_ACCOUNT_KEY to the JSON of a service account \
             key, or GOOGLE_APPLICATION_CREDENTIALS to the path of a readable key file"
        })?;
        Ok(Box::new(store))
    }

    fn connect_to_azure(&self, container: &str) -> Result<Box<dyn ObjectStore>, Failure> {
        let settings = self.settings("AZURE_", &[(AzureConfigKey::Endpoint, &self.endpoint)]);
        let keys = [AzureConfigKey::AccessKey, AzureConfigKey::SasKey];
        self.require_credentials(
            &settings,
            &keys,
            "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
        )?;
        let builder = MicrosoftAzureBuilder::new()
            .with_client_options(self.client()?)
            .with_retry(retry());
        let builder = settings
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(key, value));
        Ok(Box::new(builder.with_container_name(container).build()?))
    }

    /// One provider's variables, followed by the settings that override them. A Secret's value often ends with a newline.
    fn settings<'a, K: std::str::FromStr + Copy>(
        &'a self,
        prefix: &str,
        own: &[(K, &'a Option<String>)],
    ) -> Vec<(K, &'a str)> {
        let variables = self.environment.iter().filter(|(name, _)| name.starts_with(prefix));
        variables
            .filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value.expose_secret().trim())))
            .chain(own.iter().filter_map(|(key, value)| Some((*key, value.as_deref()?))))
            .filter(|(_, value)| !value.is_empty())
            .collect()
    }

    /// Without credentials, the library would silently use those of the node.
    fn require_credentials<K: PartialEq>(
        &self,
        settings: &[(K, &str)],
        keys: &[K],
        names: &str,
    ) -> Result<(), Failure> {
        if self.workload_identity || settings.iter().any(|(key, _)| keys.contains(key)) {
            return Ok(());
        }
        Err(format!("there are no credentials; set {names}, or backup.workload-identity").into())
    }

    fn client(&self) -> Result<ClientOptions, Failure> {
        let endpoint = self.endpoint.as_deref().unwrap_or("https://");
        let is_plain = endpoint.starts_with("http://");
        if !(is_plain || endpoint.starts_with("https://")) || endpoint.contains(char::is_whitespace) {
            return Err(
                format!("backup.endpoint is {endpoint:?}; use a URL that begins with https:// or http://").into(),
            );
        }
        // The image has no CA certificates of its own.
        let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
        let mut roots = public
            .map(|root| Certificate::from_der(root))
            .collect::<Result<Vec<_>, _>>()?;
        if let Some(file) = &self.ca_file {
            let pem = std::fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
            roots.extend(Certificate::from_pem_bundle(&pem)?);
        }
        let options = ClientOptions::new()
            .with_timeout(REQUEST_TIMEOUT)
            .with_allow_http(is_plain);
        Ok(roots.into_iter().fold(
            options.with_no_system_certificates(true),
            ClientOptions::with_root_certificate,
        ))
    }
}

fn retry() -> RetryConfig {
    RetryConfig {
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    }
}

/// Parents are not created: a missing one suggests that the volume is not mounted.
fn open_directory(directory: &Path) -> Result<Arc<dyn ObjectStore>, Failure> {
    if let Err(error) = std::fs::create_dir(directory)
        && !directory.is_dir()
    {
        return Err(format!("cannot create the directory: {error}").into());
    }
    Ok(Arc::new(LocalFileSystem::new_with_prefix(directory)?.with_fsync(true)))
}
