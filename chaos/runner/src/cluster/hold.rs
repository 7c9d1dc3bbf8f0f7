//! Holds a failover in a phase until Chaos Mesh has injected the faults, which takes longer than a whole failover.
//!
//! An admission policy rejects the status write that would end the phase, for as long as an annotation of the group names it.
//! As in containers, only the record is paused.

use anyhow::{Context, bail, ensure};
use bloodraven_lab::Wait;
use bloodraven_stack::FailoverRequest;
use bloodraven_types::Group;
use bloodraven_types::enums::{EmergencyPhase, Phase};
use kube::Api;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::json;

use super::group::{Cluster, GROUP, POLL_INTERVAL, STEP_TIMEOUT};
use super::objects;
use crate::execution::{FIRST, SECOND, emergency_phase};
use crate::scenario::Activity;
use crate::scenario::object::{API_VERSION, Object};

/// `plannedFailover/<phase>` or `emergency/<phase>`.
const HOLD_ANNOTATION: &str = "chaos.bloodraven.shipstream.io/hold";
/// The policy rejects this value, which shows that it is in force.
const PROBE: &str = "probe";
const POLICY_KINDS: [(&str, &str); 2] = [
    ("ValidatingAdmissionPolicy", "validatingadmissionpolicies"),
    ("ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings"),
];

/// The phase in which the faults start.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hold {
    Planned(Phase),
    Emergency(EmergencyPhase),
}

impl Hold {
    /// `None` if no failover runs, or if it skips the phase unless a server or a sidecar is prepared for that.
    pub(super) fn of(during: Activity) -> Option<Self> {
        match during {
            Activity::PlannedPhase(Phase::RollingBack)
            | Activity::EmergencyPhase(EmergencyPhase::WaitingForLease | EmergencyPhase::DrainingRelay)
            | Activity::Rest
            | Activity::BeforePlannedFailover
            | Activity::FailoverAfterwards
            | Activity::BeforeFence
            | Activity::Failovers(_)
            | Activity::TwoRequests
            | Activity::TwoAtOnce => None,
            Activity::PlannedFailover => Some(Self::Planned(Phase::Admitting)),
            Activity::PlannedPhase(phase) => Some(Self::Planned(phase)),
            Activity::Emergency => Some(Self::Emergency(EmergencyPhase::Revoking)),
            Activity::EmergencyPhase(phase) => Some(Self::Emergency(phase)),
        }
    }

    /// Starts the failover, and returns once it is held. `request` is set even if that fails.
    pub(super) async fn start_failover(
        self,
        cluster: &Cluster<'_>,
        request: &mut Option<FailoverRequest>,
    ) -> anyhow::Result<()> {
        install(cluster)
            .await
            .context("holding a failover needs ValidatingAdmissionPolicy, as of Kubernetes 1.30")?;
        match self {
            Self::Planned(phase) => {
                cluster
                    .annotate(HOLD_ANNOTATION, Some(&format!("plannedFailover/{phase}")))
                    .await?;
                let request = request.insert(cluster.request_failover(SECOND).await?);
                let phase_of = |group: &Group| request.run(group).map(|run| run.phase);
                reach(cluster, phase, phase_of).await
            }
            Self::Emergency(phase) => {
                cluster
                    .annotate(HOLD_ANNOTATION, Some(&format!("emergency/{phase}")))
                    .await?;
                let before = cluster
                    .group
                    .read()
                    .await?
                    .status
                    .emergency
                    .as_ref()
                    .map(|run| run.run_id);
                objects::inject(cluster, &crash()?).await?;
                reach(cluster, phase, |group| emergency_phase(group, before)).await
            }
        }
    }
}

async fn reach<P: Copy + Ord + std::fmt::Display>(
    cluster: &Cluster<'_>,
    phase: P,
    phase_of: impl Fn(&Group) -> Option<P>,
) -> anyhow::Result<()> {
    let has_reached = |group: &Group| phase_of(group) >= Some(phase);
    let group = cluster
        .group
        .wait_until(&format!("a failover in {phase}"), STEP_TIMEOUT, has_reached)
        .await?;
    ensure!(
        phase_of(&group) == Some(phase),
        "the failover did not pass through {phase}"
    );
    println!("  held: in {phase}");
    Ok(())
}

/// The fault that causes an emergency failover.
pub(super) fn crash() -> anyhow::Result<Object> {
    let labels =
        json!({ "app.kubernetes.io/instance": GROUP, "app.kubernetes.io/name": "mysql", "shipstream.io/site": FIRST });
    Object::from_manifest(json!({
        "apiVersion": API_VERSION,
        "kind": "PodChaos",
        "metadata": { "name": "primary-crash" },
        "spec": { "action": "container-kill", "mode": "all", "containerNames": ["mysql"], "selector": { "labelSelectors": labels } },
    }))
}

/// Lets a held failover continue.
pub(super) async fn release(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    cluster.annotate(HOLD_ANNOTATION, None).await
}

async fn install(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    let name = policy_name(cluster);
    let held = |object| format!("{object}.metadata.?annotations[?'{HOLD_ANNOTATION}'].orValue('')");
    let stays = |record| {
        let phase = |object| format!("{object}.?status.?{record}.?phase.orValue('')");
        format!(
            "{} != '{record}/' + {old} || {} == {old}",
            held("oldObject"),
            phase("object"),
            old = phase("oldObject")
        )
    };
    let rules = [
        stays("plannedFailover"),
        stays("emergency"),
        format!("{} != '{PROBE}'", held("object")),
    ];
    let policy = json!({
        "matchConstraints": {
            "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": cluster.namespace } },
            "resourceRules": [{
                "apiGroups": [bloodraven_crd::API_GROUP],
                "apiVersions": ["*"],
                "operations": ["UPDATE"],
                "resources": ["mysqlfailovergroups", "mysqlfailovergroups/status"],
                "resourceNames": [GROUP],
            }],
        },
        "validations": rules.map(|rule| json!({ "expression": rule, "message": "the chaos suite holds this failover" })),
    });
    let binding = json!({ "policyName": name, "validationActions": ["Deny"] });
    for ((kind, plural), spec) in POLICY_KINDS.into_iter().zip([policy, binding]) {
        let object = json!({ "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": { "name": name }, "spec": spec });
        let params = PatchParams::apply("bloodraven-chaos").force();
        api(cluster, kind, plural)
            .patch(&name, &params, &Patch::Apply(object))
            .await?;
    }
    let wait = Wait::new("the admission policy", STEP_TIMEOUT).every(POLL_INTERVAL);
    let probe = json!({ "metadata": { "annotations": { HOLD_ANNOTATION: PROBE } } });
    loop {
        match cluster
            .patch_group(&PatchParams::default().dry_run(), probe.clone())
            .await
        {
            Ok(()) => wait.retry().await?,
            Err(kube::Error::Api(status)) if status.message.contains("the chaos suite holds") => return Ok(()),
            Err(error) => bail!(error),
        }
    }
}

/// Removes the admission policy, if a scenario has needed it.
pub(super) async fn uninstall(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    for (kind, plural) in POLICY_KINDS {
        objects::unless_not_found(
            api(cluster, kind, plural)
                .delete(&policy_name(cluster), &DeleteParams::default())
                .await,
        )
        .with_context(|| format!("deleting the {kind} {}", policy_name(cluster)))?;
    }
    Ok(())
}

fn policy_name(cluster: &Cluster<'_>) -> String {
    format!("bloodraven-chaos-{}", cluster.namespace)
}

fn api(cluster: &Cluster<'_>, kind: &str, plural: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind);
    Api::all_with(
        cluster.client.clone(),
        &ApiResource::from_gvk_with_plural(&kind, plural),
    )
}
