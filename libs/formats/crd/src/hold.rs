//! Conversion between a deployment hold and its `coordination.k8s.io/Lease`.
//!
//! ```text
//! name         hold.<operation>.<instance>.<group>
//! labels       shipstream.io/failover-group, bloodraven.shipstream.io/lease-kind=failover-hold, …/operation, …/instance
//! annotations  bloodraven.shipstream.io/topology-generation
//! owner        the MysqlFailoverGroup, by uid
//! spec         holderIdentity, leaseDurationSeconds (5 to 120), acquireTime, renewTime, leaseTransitions = renewals
//! ```
//!
//! Operation and instance cannot contain dots, so two different holds never have the same name.

use bloodraven_types::hold::{DeploymentHold, HOLD_DURATION_BOUNDS};
use bloodraven_types::{ConfigDuration, Group, GroupKey, ObjectUid, ResourceVersion, Timestamp};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::{API_GROUP, API_VERSION, KIND, from_api_time, to_micro_time};

/// The label with the group's name.
pub const GROUP_LABEL: &str = "shipstream.io/failover-group";
/// The label that distinguishes a deployment hold from other Leases.
pub const HOLD_KIND_LABEL: &str = "bloodraven.shipstream.io/lease-kind";
/// The value of [`HOLD_KIND_LABEL`] on a deployment hold.
pub const HOLD_KIND: &str = "failover-hold";

/// The operation that a deployment hold protects, such as a deployment or a restore.
const OPERATION_LABEL: &str = "bloodraven.shipstream.io/operation";
/// The instance that a deployment hold's operation applies to.
const INSTANCE_LABEL: &str = "bloodraven.shipstream.io/instance";
/// The group's topology generation when the deployment hold was taken.
const GENERATION_ANNOTATION: &str = "bloodraven.shipstream.io/topology-generation";
/// The maximum length of an object name.
const NAME_LIMIT: usize = 253;
/// The maximum length of a DNS label.
const LABEL_LIMIT: usize = 63;

/// A request for a deployment hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldRequest {
    /// The operation that the hold protects.
    pub operation: String,
    /// The instance that the operation applies to.
    pub instance: String,
    /// The identity of the holder.
    pub holder: String,
    /// How long the hold lasts after each renewal.
    pub duration: ConfigDuration,
}

/// An invalid [`HoldRequest`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HoldError {
    /// A part of the name is not a DNS label.
    #[error(
        "{field} {value:?} is not a valid DNS label: use up to 63 of a-z, 0-9 and -, starting and ending with a letter or digit"
    )]
    NoLabel {
        /// The invalid field.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
    /// The combined name is too long for a Kubernetes object.
    #[error("the name {name:?} has {length} characters; shorten operation or instance to fit the limit of 253")]
    LongName {
        /// The combined name.
        name: String,
        /// The length of the name.
        length: usize,
    },
    /// The duration is out of range.
    #[error("ttl {duration} is out of range; use 5s to 2m")]
    Duration {
        /// The requested duration.
        duration: ConfigDuration,
    },
    /// The holder is empty, so the hold could not be attributed to anyone.
    #[error("owner is empty; specify who owns the hold")]
    NoHolder,
}

impl HoldRequest {
    /// Returns the name of the Lease.
    ///
    /// # Errors
    /// When a field is invalid. The error names the field.
    pub fn name(&self, group: &GroupKey) -> Result<String, HoldError> {
        check_label("operation", &self.operation)?;
        check_label("instance", &self.instance)?;
        let name = format!("hold.{}.{}.{}", self.operation, self.instance, group.name);
        if name.len() > NAME_LIMIT {
            let length = name.len();
            return Err(HoldError::LongName { name, length });
        }
        Ok(name)
    }

    /// Builds the Lease to create. `now` is read from the holder's clock.
    ///
    /// # Errors
    /// When a field is invalid. The error names the field.
    pub fn lease(&self, group: &Group, now: Timestamp) -> Result<Lease, HoldError> {
        let (least, most) = HOLD_DURATION_BOUNDS;
        let seconds = self.duration.get().as_secs();
        if self.duration.get() < least || self.duration.get() > most {
            return Err(HoldError::Duration {
                duration: self.duration,
            });
        }
        if self.holder.is_empty() {
            return Err(HoldError::NoHolder);
        }
        let labels = [
            (GROUP_LABEL, group.key.name.as_str()),
            (HOLD_KIND_LABEL, HOLD_KIND),
            (OPERATION_LABEL, self.operation.as_str()),
            (INSTANCE_LABEL, self.instance.as_str()),
        ];
        let generation = group.status.topology_generation.to_string();
        Ok(Lease {
            metadata: ObjectMeta {
                name: Some(self.name(&group.key)?),
                namespace: Some(group.key.namespace.clone()),
                labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
                annotations: Some([(GENERATION_ANNOTATION.to_owned(), generation)].into()),
                owner_references: Some(vec![OwnerReference {
                    api_version: format!("{API_GROUP}/{API_VERSION}"),
                    kind: KIND.to_owned(),
                    name: group.key.name.clone(),
                    uid: group.uid.to_string(),
                    ..OwnerReference::default()
                }]),
                ..ObjectMeta::default()
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(self.holder.clone()),
                lease_duration_seconds: i32::try_from(seconds).ok(),
                acquire_time: Some(to_micro_time(now)),
                renew_time: Some(to_micro_time(now)),
                lease_transitions: Some(0),
                ..LeaseSpec::default()
            }),
        })
    }

    /// Returns the Lease renewed at `now`. The topology generation is unchanged: a hold that a topology change has
    /// revoked must be taken again, not renewed.
    pub fn renewed(&self, mut lease: Lease, now: Timestamp) -> Lease {
        let mut spec = lease.spec.take().unwrap_or_default();
        spec.renew_time = Some(to_micro_time(now));
        spec.lease_duration_seconds = i32::try_from(self.duration.get().as_secs()).ok();
        spec.lease_transitions = Some(spec.lease_transitions.unwrap_or_default().saturating_add(1));
        lease.spec = Some(spec);
        lease
    }
}

/// Reads a deployment hold from a Lease. Returns `None` for other kinds of Lease.
///
/// A Lease that is labelled as a hold counts as one even if optional fields are missing. It then lasts for the maximum
/// duration, and missing names read `unnamed`.
pub fn read_hold(lease: &Lease) -> Option<DeploymentHold> {
    let metadata = &lease.metadata;
    let label = |key: &str| metadata.labels.as_ref().and_then(|labels| labels.get(key)).cloned();
    if label(HOLD_KIND_LABEL).as_deref() != Some(HOLD_KIND) {
        return None;
    }
    let spec = lease.spec.clone().unwrap_or_default();
    let generation = metadata
        .annotations
        .as_ref()
        .and_then(|annotations| annotations.get(GENERATION_ANNOTATION));
    let owner = metadata
        .owner_references
        .iter()
        .flatten()
        .find(|owner| owner.kind == KIND);
    let seconds = spec
        .lease_duration_seconds
        .and_then(|seconds| u64::try_from(seconds).ok());
    let unnamed = || "unnamed".to_owned();
    Some(DeploymentHold {
        name: metadata.name.clone()?,
        uid: ObjectUid::new(metadata.uid.clone()?),
        resource_version: ResourceVersion::new(metadata.resource_version.clone()?),
        group: GroupKey::new(metadata.namespace.clone()?, label(GROUP_LABEL)?),
        group_uid: owner.map(|owner| ObjectUid::new(owner.uid.clone())),
        operation: label(OPERATION_LABEL).unwrap_or_else(unnamed),
        instance: label(INSTANCE_LABEL).unwrap_or_else(unnamed),
        holder: spec.holder_identity.unwrap_or_else(unnamed),
        duration: seconds.map_or(ConfigDuration::new(HOLD_DURATION_BOUNDS.1), ConfigDuration::seconds),
        topology_generation: generation.and_then(|value| value.parse().ok()).unwrap_or_default(),
        since: spec.acquire_time.map(|time| from_api_time(time.0)),
    })
}

fn check_label(field: &'static str, value: &str) -> Result<(), HoldError> {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = value.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    let fits = bytes.len() <= LABEL_LIMIT
        && bytes.iter().all(|&byte| inner(byte) || byte == b'-')
        && ends.into_iter().all(|end| end.is_some_and(|&byte| inner(byte)));
    if fits {
        Ok(())
    } else {
        Err(HoldError::NoLabel {
            field,
            value: value.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use serde_json::json;

    fn group() -> Group {
        let object = json!({
            "apiVersion": "shipstream.io/v1alpha1",
            "kind": KIND,
            "metadata": { "namespace": "shop", "name": "orders", "uid": "uid-1", "resourceVersion": "7" },
            "spec": { "sites": [] },
            "status": { "topologyGeneration": 3 },
        });
        crate::read(object).unwrap()
    }

    fn request(operation: &str, instance: &str, duration: u64) -> HoldRequest {
        HoldRequest {
            operation: operation.to_owned(),
            instance: instance.to_owned(),
            holder: "ci".to_owned(),
            duration: ConfigDuration::seconds(duration),
        }
    }

    fn now() -> Timestamp {
        "2026-04-20T14:32:00Z".parse().unwrap()
    }

    /// A hold round-trips through its Lease, in the documented format. spec: PF-TOP-07
    #[test]
    fn a_lease_reads_back_as_its_hold() {
        let mut lease = request("deploy", "web-7f", 30).lease(&group(), now()).unwrap();
        assert_eq!(read_hold(&lease), None, "a Lease that is not stored is not a hold");
        lease.metadata.uid = Some("lease-1".to_owned());
        lease.metadata.resource_version = Some("9".to_owned());
        let hold = read_hold(&lease).unwrap();
        assert_eq!(
            hold,
            DeploymentHold {
                name: "hold.deploy.web-7f.orders".to_owned(),
                uid: ObjectUid::new("lease-1"),
                resource_version: ResourceVersion::new("9"),
                group: GroupKey::new("shop", "orders"),
                group_uid: Some(ObjectUid::new("uid-1")),
                operation: "deploy".to_owned(),
                instance: "web-7f".to_owned(),
                holder: "ci".to_owned(),
                duration: ConfigDuration::seconds(30),
                topology_generation: 3,
                since: Some(now()),
            }
        );
        assert!(hold.is_about(&group().key, &group().uid));
        assert!(!hold.is_about(&group().key, &ObjectUid::new("uid-2")));
        let later = request("deploy", "web-7f", 60).renewed(lease, now().after(std::time::Duration::from_secs(9)));
        let spec = later.spec.clone().unwrap();
        assert_eq!(spec.lease_transitions, Some(1));
        assert_eq!(spec.lease_duration_seconds, Some(60));
        assert_eq!(read_hold(&later).unwrap().since, Some(now()));
    }

    /// Different holds never share a name. The error for an invalid part names the part and the fix.
    /// spec: PF-TOP-07
    #[test]
    fn parts_that_cannot_be_are_named() {
        let key = group().key;
        let name = |operation: &str, instance: &str| request(operation, instance, 30).name(&key);
        assert_ne!(name("a-b", "c").unwrap(), name("a", "b-c").unwrap());
        for (operation, instance, field) in [
            ("Deploy", "web", "operation"),
            ("a.b", "web", "operation"),
            ("", "web", "operation"),
            ("deploy", "-web", "instance"),
            ("deploy", "web-", "instance"),
            ("deploy", &"w".repeat(64), "instance"),
        ] {
            let text = name(operation, instance).unwrap_err().to_string();
            assert!(text.starts_with(field) && text.contains(": use "), "{text}");
        }
        let long = GroupKey::new("shop", "g".repeat(130));
        let error = request(&"o".repeat(63), &"i".repeat(63), 30).name(&long).unwrap_err();
        assert_matches!(error, HoldError::LongName { length: 263, .. }, "{error}");
        for seconds in [0, 4, 121] {
            let error = request("deploy", "web", seconds).lease(&group(), now()).unwrap_err();
            assert_matches!(error, HoldError::Duration { .. }, "{error}");
        }
        let unnamed = HoldRequest {
            holder: String::new(),
            ..request("deploy", "web", 30)
        };
        assert_eq!(unnamed.lease(&group(), now()), Err(HoldError::NoHolder));
    }

    /// Other kinds of Lease are ignored. A Lease labelled as a hold counts even without its optional fields.
    /// spec: PF-TOP-07
    #[test]
    fn a_hold_that_says_little_holds_too() {
        let mut lease: Lease = serde_json::from_value(json!({
            "metadata": {
                "namespace": "shop", "name": "x", "uid": "u", "resourceVersion": "1",
                "labels": { GROUP_LABEL: "orders" },
            },
        }))
        .unwrap();
        assert_eq!(read_hold(&lease), None);
        let labels = lease.metadata.labels.as_mut().unwrap();
        labels.insert(HOLD_KIND_LABEL.to_owned(), HOLD_KIND.to_owned());
        let hold = read_hold(&lease).unwrap();
        assert_eq!(
            (hold.operation.as_str(), hold.duration),
            ("unnamed", ConfigDuration::seconds(120))
        );
        assert!(
            hold.is_about(&group().key, &group().uid),
            "a hold without an owner reference matches by name"
        );
    }
}
