//! Real servers for tests and demos, installed from package managers. Needs neither containers nor root.
//!
//! [`install`] installs MySQL, NATS, Valkey, etcd and a Kubernetes API server into the cache directory once.
//! [`Lab::up`] starts the servers that a test needs within seconds, on dedicated ports. Dropping the lab stops them.
//!
//! ```no_run
//! use bloodraven_lab::{Lab, LabOptions, MysqlAccount, ProcessName};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Three MySQL servers (iad is the writable primary of pdx and ord), three NATS servers, one API server.
//! let lab = Lab::up(
//!     LabOptions::for_test("failover")
//!         .with_mysql()
//!         .with_nats()
//!         .with_kube()
//!         .with_manifests("k8s/crds")
//!         .with_manifests("k8s/rbac"),
//! )
//! .await?;
//!
//! let address = lab.site("iad")?.address(); // 127.0.0.1:20000
//! let root = lab.mysql("iad").await?; // over the Unix socket
//! let controller = mysql_async::Conn::new(lab.mysql_opts("pdx", MysqlAccount::Bloodraven)?).await?;
//! let bus = lab.nats_urls(); // with user and password
//! let client = lab.kube_client("bloodraven-fencer").await?; // with that ServiceAccount's permissions
//!
//! lab.kill(&ProcessName::mysql("iad")).await?;
//! lab.start(&ProcessName::mysql("iad")).await?; // boots read-only
//! # Ok(())
//! # }
//! ```
//!
//! A detached lab ([`Lab::detach`]) keeps running. [`Lab::attach`], [`Lab::status`] and [`Lab::down`] work from any
//! process.

mod access;
mod binlog_reader;
mod control;
mod error;
mod faults;
mod files;
mod http;
mod install;
mod lab;
mod leaks;
mod manifests;
mod options;
mod plan;
mod ports;
mod power;
mod process;
mod process_name;
mod proxy;
mod servers;
mod shared_kube;
mod state;
mod status;
mod up;
mod volume;
mod wait;
mod wall_clock;
mod writer;

pub use access::MysqlAccount;
pub use binlog_reader::BinlogReader;
pub use bloodraven_server_binaries::Series;
pub use bloodraven_server_binaries::{
    ExtractedTree, InstallError, KUBE_ASSETS_VARIABLE, MYSQL_VARIABLE, Part, Progress, SYSTEM_PACKAGES, SilentProgress,
    cache_dir, faketime_library, install, kubectl, valkey_client,
};
pub use error::LabError;
pub use faults::{
    Direction, FaultNetwork, HttpFault, HttpFaultProxy, HttpRule, LinkFault, LinkHandle, LinkRule, RuleHandle,
};
pub use files::{random_hex, write_private};
pub use http::{get as http_get, get_within as http_get_within, send as http_send};
pub use lab::Lab;
pub use leaks::{find_files_with, find_leak};
pub use manifests::{AccountName, apply as apply_manifests};
pub use options::{CacheImplementation, DRAGONFLY_VARIABLE, LabOptions, S3Server, SiteOptions};
pub use process::{ProcessName, ProcessState};
pub use proxy::{SITE_LABEL, ServiceProxy};
pub use servers::kube::{
    client as kube_client, is_ready as kube_is_ready, make_certificates as make_kube_certificates,
};
pub use servers::mysql_setup::{LocalServer, Source, connect};
pub use state::{Account, Credentials, KnotNode, KubeNode, MysqlNode, NatsNode, S3Node, SiteRole, ValkeyNode};
pub use status::{LabStatus, ProcessStatus};
pub use wait::{TimedOut, Wait, eventually};
pub use wall_clock::WallClock;
pub use writer::{AcknowledgedWrite, AfterRejection, WriteLog, Writer, WriterOptions};
