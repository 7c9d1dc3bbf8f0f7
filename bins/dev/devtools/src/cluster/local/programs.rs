//! The command lines of the machines' components.

use super::configuration::{ADDRESS, API_PORT, SERVICES};
use super::layout::MachineId;

/// A component's name and command line.
type Program = (&'static str, Vec<String>);

/// The components that start first.
pub(super) fn before_api(id: MachineId) -> Vec<Program> {
    if id.is_node() {
        return vec![program("containerd", "containerd", &[])];
    }
    let etcd = "http://127.0.0.1:2379";
    let peers = "http://127.0.0.1:2380";
    vec![
        program(
            "etcd",
            "/opt/kube/etcd",
            &[
                "--data-dir=/var/lib/etcd",
                &format!("--listen-client-urls={etcd}"),
                &format!("--advertise-client-urls={etcd}"),
                &format!("--listen-peer-urls={peers}"),
                &format!("--initial-advertise-peer-urls={peers}"),
                &format!("--initial-cluster=default={peers}"),
                // The node is disposable, so its data need not survive a power failure.
                "--unsafe-no-fsync",
            ],
        ),
        program(
            "kube-apiserver",
            "/opt/kube/kube-apiserver",
            &[
                &format!("--etcd-servers={etcd}"),
                &format!("--bind-address={ADDRESS}"),
                &format!("--advertise-address={ADDRESS}"),
                &format!("--secure-port={API_PORT}"),
                "--tls-cert-file=/etc/kubernetes/apiserver.crt",
                "--tls-private-key-file=/etc/kubernetes/apiserver.key",
                "--token-auth-file=/etc/kubernetes/tokens.csv",
                "--authorization-mode=RBAC",
                "--allow-privileged=true",
                "--service-account-issuer=https://kubernetes.default.svc",
                "--service-account-signing-key-file=/etc/kubernetes/service-accounts.key",
                "--service-account-key-file=/etc/kubernetes/service-accounts.key",
                &format!("--service-cluster-ip-range={SERVICES}"),
                "--kubelet-preferred-address-types=InternalIP",
                "--enable-priority-and-fairness=false",
            ],
        ),
    ]
}

/// The components that need the API server.
pub(super) fn after_api(id: MachineId) -> Vec<Program> {
    let administrator = "--kubeconfig=/etc/kubernetes/admin.conf";
    // The tests' clients run on the control plane, so it needs the Services too.
    let proxy = program("kube-proxy", "kube-proxy", &["--config=/etc/kubernetes/proxy.yaml"]);
    if id.is_node() {
        let arguments = [
            administrator,
            "--config=/etc/kubernetes/kubelet.yaml",
            &format!("--hostname-override={}", id.name()),
            &format!("--node-ip={}", id.address()),
            &format!("--node-labels=topology.kubernetes.io/zone=zone-{}", id.0),
            "--cert-dir=/var/lib/kubelet/pki",
        ];
        return vec![proxy, program("kubelet", "kubelet", &arguments)];
    }
    vec![
        program(
            "kube-controller-manager",
            "kube-controller-manager",
            &[
                administrator,
                "--leader-elect=false",
                "--bind-address=127.0.0.1",
                "--cert-dir=/var/lib/kube-controller-manager",
                "--service-account-private-key-file=/etc/kubernetes/service-accounts.key",
                "--root-ca-file=/etc/kubernetes/ca.crt",
                // Check the node more often than by default, to shorten the wait.
                "--node-monitor-period=2s",
            ],
        ),
        program(
            "kube-scheduler",
            "kube-scheduler",
            &[
                administrator,
                "--leader-elect=false",
                "--bind-address=127.0.0.1",
                "--cert-dir=/var/lib/kube-scheduler",
            ],
        ),
        proxy,
        program("coredns", "coredns", &["-conf", "/etc/Corefile"]),
    ]
}

fn program(name: &'static str, path: &str, arguments: &[&str]) -> Program {
    let words = std::iter::once(&path).chain(arguments);
    (name, words.map(|word| (*word).to_owned()).collect())
}
