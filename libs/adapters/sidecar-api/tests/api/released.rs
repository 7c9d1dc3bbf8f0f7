//! Controllers read the status of a sidecar of release 0.4.0, because an upgrade does not restart sidecars.

use bloodraven_types::lease::SidecarStatus;
use serde_json::Value;

/// Every field of a released sidecar's status is read, and written back under the same name.
#[test]
fn a_released_status_round_trips() {
    let released: Value = serde_json::from_str(include_str!("../golden/released-status.json")).unwrap();
    let status: SidecarStatus = serde_json::from_value(released.clone()).unwrap();
    assert_eq!(serde_json::to_value(status).unwrap(), released);
}
