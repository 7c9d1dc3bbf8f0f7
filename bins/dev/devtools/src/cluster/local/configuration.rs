//! The configuration files of the machines' components. All addresses are in the cluster's isolated network.

use std::fmt::Write as _;

use super::layout::MachineId;

/// The label in error messages.
pub(super) const ERROR_LABEL: &str = "cluster";
/// The search path in a machine.
pub(super) const PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin";
/// Each machine's interface to the others. The control plane's is the bridge that connects them.
pub(super) const LINK: &str = "node0";
/// The number of PersistentVolumes on each node. A deleted claim uses one up.
pub(super) const VOLUME_COUNT: usize = 20;
/// The control plane's address.
pub(super) const ADDRESS: &str = "10.99.0.1";
/// Where the API server listens.
pub(super) const API_PORT: u16 = 6443;
/// The Service CIDR.
pub(super) const SERVICES: &str = "10.97.0.0/16";
/// The API server's cluster IP, the first address in the Service CIDR.
pub(super) const API_SERVICE: &str = "10.97.0.1";
/// The pod CIDR.
const PODS: &str = "10.98.0.0/16";
/// The pod sandbox image.
pub(crate) const PAUSE_IMAGE: &str = "localhost/bloodraven/pause:1";
/// The directory that holds one subdirectory per PersistentVolume.
pub(super) const VOLUMES: &str = "/var/lib/volumes";
/// The first minor version whose kubelet has the setting `failCgroupV1`.
const FAIL_CGROUP_V1_SINCE: u32 = 31;
/// The first minor version whose kube-proxy enables the feature gate `NFTablesProxyMode` by default.
const NFTABLES_BY_DEFAULT_SINCE: u32 = 31;

/// Every file for this minor version of Kubernetes, by its path in the node.
pub(super) fn files(id: MachineId, token: &str, minor: u32) -> [(&'static str, String); 13] {
    [
        ("etc/passwd", "root:x:0:0:root:/root:/bin/sh\n".to_owned()),
        ("etc/group", "root:x:0:\n".to_owned()),
        (
            "etc/hosts",
            format!("127.0.0.1 localhost\n{} {}\n", id.address(), id.name()),
        ),
        ("etc/resolv.conf", String::new()),
        ("etc/nsswitch.conf", "hosts: files\n".to_owned()),
        (
            "etc/kubernetes/tokens.csv",
            format!("{token},admin,admin,\"system:masters\"\n"),
        ),
        ("etc/kubernetes/openssl.cnf", certificates()),
        (
            "etc/kubernetes/admin.conf",
            kubeconfig(
                &format!("https://{ADDRESS}:{API_PORT}"),
                "/etc/kubernetes/ca.crt",
                token,
            ),
        ),
        ("etc/kubernetes/kubelet.yaml", kubelet(&id.address(), minor)),
        ("etc/kubernetes/proxy.yaml", proxy(&id.name(), &id.address(), minor)),
        ("etc/containerd/config.toml", containerd()),
        ("etc/cni/net.d/pods.conflist", pod_network(id)),
        ("etc/Corefile", corefile()),
    ]
}

/// A kubeconfig file of the administrator.
pub(super) fn kubeconfig(server: &str, ca_file: &str, token: &str) -> String {
    let content = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{ "name": "node", "cluster": { "server": server, "certificate-authority": ca_file } }],
        "users": [{ "name": "admin", "user": { "token": token } }],
        "contexts": [{ "name": "node", "context": { "cluster": "node", "user": "admin" } }],
        "current-context": "node",
    });
    format!("{content:#}\n")
}

/// The OpenSSL configuration for the API server's certificate, which must be valid from the node, from pods, and on the
/// host's loopback interface.
fn certificates() -> String {
    format!(
        "[req]\ndistinguished_name = name\nprompt = no\n[name]\nCN = node\n\
         [authority]\nbasicConstraints = critical, CA:TRUE\nkeyUsage = critical, keyCertSign, cRLSign\nsubjectKeyIdentifier = hash\n\
         [server]\nbasicConstraints = critical, CA:FALSE\nkeyUsage = critical, digitalSignature\nextendedKeyUsage = serverAuth\n\
         authorityKeyIdentifier = keyid\n\
         subjectAltName = IP:127.0.0.1, IP:{ADDRESS}, IP:{API_SERVICE}, DNS:kubernetes, DNS:kubernetes.default, \
         DNS:kubernetes.default.svc, DNS:kubernetes.default.svc.cluster.local\n"
    )
}

/// The node shares the host's disk, of which even one percent can be more than a test needs, so those thresholds are absolute.
fn kubelet(address: &str, minor: u32) -> String {
    let allow_cgroup_v1 = if minor >= FAIL_CGROUP_V1_SINCE {
        "failCgroupV1: false\n"
    } else {
        ""
    };
    format!(
        "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n\
         {allow_cgroup_v1}failSwapOn: false\n\
         address: {address}\n\
         authentication: {{anonymous: {{enabled: true}}, webhook: {{enabled: false}}}}\n\
         authorization: {{mode: AlwaysAllow}}\n\
         containerRuntimeEndpoint: unix:///run/containerd/containerd.sock\n\
         cgroupDriver: cgroupfs\ncgroupRoot: /\n\
         clusterDomain: cluster.local\nclusterDNS: [{ADDRESS}]\nresolvConf: \"\"\n\
         evictionHard: {{memory.available: 50Mi, nodefs.available: 100Mi, imagefs.available: 100Mi, nodefs.inodesFree: 1%}}\n\
         imageGCHighThresholdPercent: 100\nimageGCLowThresholdPercent: 99\n\
         nodeStatusUpdateFrequency: 4s\nsyncFrequency: 10s\n"
    )
}

fn proxy(name: &str, address: &str, minor: u32) -> String {
    let gates = if minor >= NFTABLES_BY_DEFAULT_SINCE {
        ""
    } else {
        "featureGates: {NFTablesProxyMode: true}\n"
    };
    format!(
        "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n\
         clientConnection: {{kubeconfig: /etc/kubernetes/admin.conf}}\n\
         bindAddress: {address}\nhostnameOverride: {name}\nclusterCIDR: {PODS}\n\
         {gates}mode: nftables\n\
         conntrack: {{maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}}\n"
    )
}

fn containerd() -> String {
    format!(
        "version = 2\n\
         [plugins.\"io.containerd.grpc.v1.cri\"]\n\
         sandbox_image = \"{PAUSE_IMAGE}\"\ndisable_apparmor = true\nrestrict_oom_score_adj = true\n\
         [plugins.\"io.containerd.grpc.v1.cri\".cni]\nbin_dir = \"/usr/local/lib/cni\"\nconf_dir = \"/etc/cni/net.d\"\n"
    )
}

fn pod_network(id: MachineId) -> String {
    let content = serde_json::json!({
        "cniVersion": "1.0.0",
        "name": "pods",
        "plugins": [{
            "type": "bridge",
            "bridge": "pods0",
            "isGateway": true,
            "hairpinMode": true,
            "ipam": { "type": "host-local", "ranges": [[{ "subnet": id.pod_subnet() }]], "routes": [{ "dst": "0.0.0.0/0" }] },
        }],
    });
    format!("{content:#}\n")
}

/// The CoreDNS configuration, which resolves only Services and pods.
fn corefile() -> String {
    format!(
        "cluster.local {{\n  bind {ADDRESS}\n  errors\n  kubernetes cluster.local {{\n    kubeconfig /etc/kubernetes/admin.conf node\n    ttl 1\n  }}\n}}\n\
         . {{\n  bind {ADDRESS}\n  template ANY ANY {{\n    rcode NXDOMAIN\n  }}\n}}\n"
    )
}

/// The StorageClass and the PersistentVolumes, each backed by a directory on a node.
pub(super) fn volumes(nodes: impl Iterator<Item = String>) -> String {
    let mut text = "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata:\n  name: node\n  annotations:\n    \
                    storageclass.kubernetes.io/is-default-class: \"true\"\nprovisioner: kubernetes.io/no-provisioner\n\
                    volumeBindingMode: WaitForFirstConsumer\nallowVolumeExpansion: true\n"
        .to_owned();
    for (node, number) in nodes.flat_map(|node| std::iter::repeat(node).zip(0..VOLUME_COUNT)) {
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            "---\napiVersion: v1\nkind: PersistentVolume\nmetadata:\n  name: {node}-{number}\nspec:\n  capacity: {{storage: 20Gi}}\n  \
             accessModes: [ReadWriteOnce]\n  persistentVolumeReclaimPolicy: Retain\n  storageClassName: node\n  \
             local: {{path: {VOLUMES}/{number}}}\n  nodeAffinity:\n    required:\n      nodeSelectorTerms:\n        \
             - matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]\n"
        );
    }
    text
}
