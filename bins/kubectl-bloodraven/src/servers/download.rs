//! Copies a file from a site's sidecar.

use std::io::{self, Write as _};
use std::path::Path;

use anyhow::{Context as _, ensure};
use bloodraven_mysql::keyring::LogFile;
use bloodraven_types::Group;
use bloodraven_types::group::SiteSpec;
use k8s_openapi::api::core::v1;
use kube::Api;
use kube::api::AttachParams;
use tempfile::NamedTempFile;

use super::locate::locate_pod;
use crate::cluster::api::ApiServer;

/// With this flag and a path, the plugin copies that file to its output. The sidecar's image has the plugin but no `cat`.
pub(crate) const COPY_FLAG: &str = "--copy-to-stdout";

/// The part of [`download`] that runs in the sidecar's container, which has the keys of an encrypted tail.
pub(crate) fn copy_to_stdout(path: &Path) -> io::Result<()> {
    io::copy(&mut LogFile::open_tail(path)?, &mut io::stdout())?;
    io::stdout().flush()
}

/// Returns a local copy that only the user can read.
pub(crate) async fn download(
    server: &ApiServer,
    group: &Group,
    site: &SiteSpec,
    path: &str,
) -> anyhow::Result<NamedTempFile> {
    let (place, pod) = locate_pod(server, group, site)
        .await?
        .context("the site is not a pod of this cluster")?;
    let container = pod.sidecar_name().context("the site's pod has no sidecar")?;
    let api: Api<v1::Pod> = Api::namespaced(server.client(), &place.namespace);
    let streams = AttachParams::default()
        .container(container)
        .stderr(false)
        .max_stdout_buf_size(1 << 16);
    let mut process = api
        .exec(&place.pod, ["kubectl-bloodraven", COPY_FLAG, path], &streams)
        .await?;
    let (mut output, status) = process
        .stdout()
        .zip(process.take_status())
        .context("the command has no output")?;
    let copy = NamedTempFile::new()?;
    tokio::io::copy(&mut output, &mut tokio::fs::File::from_std(copy.reopen()?)).await?;
    let status = status.await.context("the connection was closed")?;
    ensure!(
        status.status.as_deref() == Some("Success"),
        status.message.unwrap_or_default()
    );
    Ok(copy)
}
