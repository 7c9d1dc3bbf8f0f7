//! Checks a lab's prerequisites, and decides which servers it borrows.

use crate::error::LabError;
use crate::install::Part;
use crate::lab::{Lab, SharedKube};
use crate::options::{CacheImplementation, LabOptions, S3Server};
use crate::process::ProcessId;

impl Lab {
    /// Starts the servers selected by `options` and waits until all are ready: replication is running, the first site
    /// is writable, JetStream has a leader, and the manifests are applied. On failure, nothing is left running.
    ///
    /// # Errors
    /// `NotInstalled`, `AlreadyUp`, `Option`, or the error and log tail of the server that failed to start.
    pub async fn up(options: LabOptions) -> Result<Self, LabError> {
        options.check()?;
        check_parts(&options)?;
        Self::remove_abandoned();
        let shared_kube = match options.kube_owner.filter(|_| options.kube).and_then(ProcessId::of) {
            Some(owner) => Some(Box::pin(SharedKube::borrow(owner, &options)).await?),
            None => None,
        };
        Self::start_servers(&options, shared_kube).await
    }
}

fn check_parts(options: &LabOptions) -> Result<(), LabError> {
    let wanted = [
        (options.mysql, Part::Mysql),
        (options.nats, Part::Nats),
        (options.kube, Part::Kube),
        (options.knot, Part::Knot),
        (options.s3 == Some(S3Server::Minio), Part::S3),
        (options.s3 == Some(S3Server::Seaweedfs), Part::Seaweedfs),
        (
            options.valkey && options.cache == CacheImplementation::Valkey,
            Part::Valkey,
        ),
    ];
    let mut wanted = wanted.into_iter().filter(|(wanted, _)| *wanted);
    Ok(wanted.try_for_each(|(_, part)| part.check())?)
}
