//! Keeps the encryption keys that the sidecars report in the status.

use bloodraven_group::encryption::record_keys;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_ports::{GroupStore, StoreError};
use bloodraven_types::encryption::NeededKey;
use bloodraven_types::{EventReason, Group, SiteName};

/// Sends no request unless the report differs from `known`.
pub(super) async fn record(
    store: &impl GroupStore,
    known: &Group,
    site: &SiteName,
    report: Option<&NeededKey>,
) -> Result<(), StoreError> {
    if record_keys(known, site, report).is_none() {
        return Ok(());
    }
    let mut group = store.get(&known.key).await?;
    // A write would conflict with those of a failover.
    let may_write = group.uid == known.uid && matches!(claim::holder(&group), Claim::Free | Claim::Held { .. });
    let Some(sites) = record_keys(&group, site, report).filter(|_| may_write) else {
        return Ok(());
    };
    group.status.encryption = sites;
    store.write_status(&group, &group.status).await?;
    if let Some(problem) = report.and_then(|needed| needed.problem.as_ref()) {
        let message = format!("a new pod of \"{site}\" could not start: {problem}");
        store
            .emit_event(&group, EventReason::EncryptionKeyMissing, &message)
            .await;
    }
    Ok(())
}
