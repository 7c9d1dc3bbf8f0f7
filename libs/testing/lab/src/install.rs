//! Re-exports from `bloodraven_server_binaries`, which installs the servers.

pub(crate) use bloodraven_server_binaries::{
    ExtractedTree, Part, faketime_library, kube_binaries, mysql_folders, mysql_template, mysql_template_of,
    nats_server, run, s3_server, seaweedfs,
};
