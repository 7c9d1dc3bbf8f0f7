//! Rejects objects that mean something else to Chaos Mesh than to the runner. Chaos Mesh accepts all of them, and
//! mostly reports success. The paths in the comments refer to its source.

use anyhow::bail;
use serde_json::Value;

use super::Shape;
use super::object::{
    CONTROL_PLANE, Direction, Fault, NetworkAction, NetworkChaos, Object, PodAction, PodChaos, RUNNER_API_VERSION,
};

/// The init container of the group's pods.
const SIDECAR: &str = "sidecar";
/// The kubelet's shortest interval between `SIGTERM` and `SIGKILL`, in seconds.
const MIN_GRACE_PERIOD: u64 = 2;

/// Checks a file's objects against its list of shapes.
pub(super) fn check(objects: &[Object], shapes: &[Shape]) -> anyhow::Result<()> {
    for object in objects.iter().filter(|object| object.is_for_chaos_mesh()) {
        let mut injected = shapes.iter().map(|shape| object.fault.effective_shape(*shape));
        let is_injected_as_written = shapes.is_empty() || injected.any(|shape| shape == Shape::AsWritten);
        let unused = "shapes lacks as-written, the only shape that Chaos Mesh injects; add it";
        if let Some(difference) = find_difference(object).or((!is_injected_as_written).then_some(unused)) {
            bail!(
                "{}: {difference}, or set apiVersion to {RUNNER_API_VERSION} so that only the suite accepts the object",
                object.metadata.name
            );
        }
    }
    Ok(())
}

/// Returns what Chaos Mesh would do differently, and how to avoid it.
fn find_difference(object: &Object) -> Option<&'static str> {
    match &object.fault {
        Fault::NetworkChaos(chaos) => find_network_difference(chaos, &object.manifest),
        Fault::PodChaos(chaos) => find_pod_difference(chaos),
        Fault::TimeChaos(chaos) => find_container_difference(&chaos.container_names),
        Fault::StressChaos(_) | Fault::DnsChaos(_) | Fault::IoChaos(_) => None,
    }
}

fn find_network_difference(chaos: &NetworkChaos, manifest: &Value) -> Option<&'static str> {
    let latency = manifest.pointer("/spec/delay/latency").and_then(Value::as_str);
    if chaos.target.is_some() && !chaos.external_targets.is_empty() {
        // `SetDrop` in controllers/chaosimpl/networkchaos/partition adds the external targets at both ends.
        Some("Chaos Mesh also cuts the pods of target off from externalTargets; write one object for each")
    } else if chaos.action == NetworkAction::Partition && chaos.direction != Direction::Both {
        Some(
            "Chaos Mesh drops the packets of one direction, which stops connections in both; set direction: both and \
             use the shapes one-way-to and one-way-from",
        )
    } else if latency.is_some_and(|latency| latency <= "0ms") {
        // `convertNetemToArgs` in pkg/chaosdaemon makes the same comparison of strings.
        Some("Chaos Mesh ignores a latency with a leading zero; write it like 500ms")
    } else {
        None
    }
}

fn find_pod_difference(chaos: &PodChaos) -> Option<&'static str> {
    if chaos.selector.namespaces.iter().any(|name| name == CONTROL_PLANE) {
        return Some(
            "the control plane's pods are static, so Chaos Mesh would change only their mirror pods; select other pods",
        );
    }
    match chaos.action {
        PodAction::PodKill if chaos.grace_period < MIN_GRACE_PERIOD => Some(
            "pod-kill deletes the pod, and the kubelet sends SIGTERM first even without a gracePeriod; set gracePeriod \
             to 2 or more, use container-kill for SIGKILL",
        ),
        PodAction::ContainerKill | PodAction::PodFailure if chaos.grace_period > 0 => {
            Some("Chaos Mesh ignores gracePeriod except for pod-kill; remove it")
        }
        PodAction::ContainerKill => find_container_difference(&chaos.container_names),
        PodAction::PodKill | PodAction::PodFailure => None,
    }
}

/// pkg/selector/container searches only `spec.containers`, and skips names that it does not find.
fn find_container_difference(names: &[String]) -> Option<&'static str> {
    let difference = "Chaos Mesh skips the sidecar, because it is an init container; remove it from containerNames";
    names.iter().any(|name| name == SIDECAR).then_some(difference)
}

#[cfg(test)]
mod tests {
    use super::super::object::{API_VERSION, Object, RUNNER_API_VERSION};
    use super::{Shape, check};

    const TARGET: &str = "target: { mode: all, selector: {} }";

    fn read(api_version: &str, kind: &str, spec: &str) -> Vec<Object> {
        let selector = if spec.starts_with("selector") {
            ""
        } else {
            "selector: {},"
        };
        let head = format!("apiVersion: {api_version}\nkind: {kind}\nmetadata: {{ name: culprit }}");
        Object::read_all(&format!("{head}\nspec: {{ mode: all, {selector} {spec} }}")).unwrap()
    }

    /// Asserts that the object is rejected by its name and `field`, unless only the runner accepts it.
    fn assert_rejected(kind: &str, spec: &str, field: &str) {
        let error = check(&read(API_VERSION, kind, spec), &[]).unwrap_err().to_string();
        assert!(error.starts_with("culprit: ") && error.contains(field), "{error}");
        check(&read(RUNNER_API_VERSION, kind, spec), &[]).unwrap();
    }

    fn assert_accepted(kind: &str, spec: &str) {
        check(&read(API_VERSION, kind, spec), &[]).unwrap();
    }

    /// A partition may have pods or external hosts at its other end, but not both.
    #[test]
    fn target_excludes_external_targets() {
        let (partition, external) = ("action: partition, direction: both", "externalTargets: [a]");
        assert_accepted("NetworkChaos", &format!("{partition}, {TARGET}"));
        assert_accepted("NetworkChaos", &format!("{partition}, {external}"));
        assert_rejected(
            "NetworkChaos",
            &format!("{partition}, {TARGET}, {external}"),
            "externalTargets",
        );
    }

    /// A one-way partition is rejected, including one that leaves the direction at its default.
    #[test]
    fn partitions_need_both_directions() {
        for direction in ["", "direction: to,", "direction: from,"] {
            assert_rejected(
                "NetworkChaos",
                &format!("action: partition, {direction} {TARGET}"),
                "direction",
            );
        }
    }

    /// A latency that Chaos Mesh would drop is rejected.
    #[test]
    fn latency_has_no_leading_zero() {
        let delay = |latency: &str| format!("action: delay, {TARGET}, delay: {{ latency: {latency} }}");
        assert_accepted("NetworkChaos", &delay("40ms"));
        assert_rejected("NetworkChaos", &delay("040ms"), "latency");
    }

    /// The sidecar cannot be selected by name, alone or with other containers.
    #[test]
    fn init_containers_are_rejected() {
        for (kind, spec) in [("TimeChaos", "timeOffset: 1m"), ("PodChaos", "action: container-kill")] {
            assert_accepted(kind, &format!("{spec}, containerNames: [mysql]"));
            for names in ["sidecar", "mysql, sidecar"] {
                assert_rejected(kind, &format!("{spec}, containerNames: [{names}]"), "containerNames");
            }
        }
    }

    /// A pod fault in the control plane's namespace is rejected.
    #[test]
    fn static_pods_are_rejected() {
        let spec = "selector: { namespaces: [kube-system] }, action: pod-failure";
        assert_rejected("PodChaos", spec, "static");
    }

    /// A `pod-kill` needs a grace period that the kubelet honours, and no other action may have one.
    #[test]
    fn only_pod_kill_has_a_grace_period() {
        assert_accepted("PodChaos", "action: pod-kill, gracePeriod: 2");
        for spec in [
            "pod-kill",
            "pod-failure, gracePeriod: 5",
            "container-kill, gracePeriod: 5",
        ] {
            assert_rejected("PodChaos", &format!("action: {spec}"), "gracePeriod");
        }
    }

    /// A file whose shapes always replace an object's fault would be another test on a cluster, and is rejected.
    #[test]
    fn an_object_is_injected_as_written_at_least_once() {
        let objects = read(API_VERSION, "PodChaos", "action: pod-failure");
        check(&objects, &[Shape::Stopped, Shape::AsWritten]).unwrap();
        check(&objects, &[Shape::Reset]).unwrap();
        let error = check(&objects, &[Shape::Stopped, Shape::Frozen])
            .unwrap_err()
            .to_string();
        assert!(error.contains("as-written"), "{error}");
    }
}
