//! Stores the problems with the sites' data in a Lease of their own. It has no owner, so it outlives the group. A change to the
//! write lease would conflict with its holder's renewals.

use bloodraven_ports::StoreError;
use bloodraven_types::GroupKey;
use bloodraven_types::data_problems::DataProblems;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::requests::{GroupRequests, await_with_timeout};

/// On the Lease `mysql-<group>-problems`: the known problems with each site's data, which a recreated group inherits.
const ANNOTATION: &str = "bloodraven.shipstream.io/data-problems";

fn locate(requests: &GroupRequests, key: &GroupKey) -> (Api<Lease>, String) {
    (
        Api::namespaced(requests.client.clone(), &key.namespace),
        format!("mysql-{}-problems", key.name),
    )
}

pub(crate) async fn read(requests: &GroupRequests, key: &GroupKey) -> Result<DataProblems, StoreError> {
    let (api, name) = locate(requests, key);
    let lease = await_with_timeout(requests.read_timeout, api.get_opt(&name)).await;
    let lease = lease.map_err(|failure| failure.into_store_error(key, ""))?;
    let text = lease.as_ref().and_then(|lease| lease.annotations().get(ANNOTATION));
    serde_json::from_str(text.map_or("{}", String::as_str)).map_err(|error| StoreError::Malformed {
        group: key.to_string(),
        detail: format!("the annotation of Lease {name} is invalid, so delete that Lease: {error}"),
    })
}

pub(crate) async fn write(requests: &GroupRequests, key: &GroupKey, problems: &DataProblems) -> Result<(), StoreError> {
    let (api, name) = locate(requests, key);
    let lease = Patch::Apply(json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": name, "annotations": { ANNOTATION: json!(problems).to_string() } },
    }));
    let parameters = PatchParams::apply(crate::CONTROLLER).force();
    let written = await_with_timeout(requests.write_timeout, api.patch(&name, &parameters, &lease)).await;
    written.map(drop).map_err(|failure| failure.into_store_error(key, ""))
}
