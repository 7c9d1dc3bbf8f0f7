//! Arguments of `check-source`, `seed` and `cutover`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::{parse_duration, parse_group, parse_namespace};
use crate::servers::args::{Access, SslMode};

/// `check-source`.
#[derive(Debug, Args)]
pub(crate) struct CheckSource {
    /// Address of the source.
    #[arg(value_name = "HOST[:PORT]")]
    pub(crate) address: String,
    /// User name of the account with which the group will follow the source. Prompts for the password.
    #[arg(long)]
    pub(crate) user: String,
    /// Read the password from this file instead of prompting.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// TLS mode, as in the mysql client. Default: verify the source with --ssl-ca, the system's CAs, or the CA that it presents.
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) ssl_mode: Option<SslMode>,
    /// CA certificates (PEM) for verifying the source's certificate.
    #[arg(long, value_name = "FILE")]
    #[arg(required_if_eq_any([("ssl_mode", "verify-ca"), ("ssl_mode", "verify_ca")]))]
    #[arg(required_if_eq_any([("ssl_mode", "verify-identity"), ("ssl_mode", "verify_identity")]))]
    pub(crate) ssl_ca: Option<PathBuf>,
}

/// `seed`.
#[derive(Debug, Args)]
#[command(mut_group("login", |login| login.required(true)))]
pub(crate) struct Seed {
    /// Name of the standby group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// How to copy the data.
    #[arg(long, value_enum, default_value = "dump")]
    pub(crate) method: Method,
    /// Replace the data that the group has.
    #[arg(long)]
    pub(crate) discard: bool,
    /// Go on although this variable, object (SCHEMA.NAME) or user differs from the source's. A refusal lists the names. Repeat for more.
    #[arg(long, value_name = "NAME")]
    pub(crate) accept_difference: Vec<String>,
    /// Connect to the source at this address, if this machine does not reach it at the one in the spec.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) source_address: Option<String>,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// How a standby gets its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Method {
    /// Copy the rows through this process. Needs only read privileges, and works across release series.
    Dump,
    /// Let the head clone the source. Needs BACKUP_ADMIN, the clone plugin and the same release series.
    Clone,
}

/// `cutover`.
#[derive(Debug, Args)]
pub(crate) struct Cutover {
    /// Name of the standby group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Go ahead without proof that the source has stopped, and that the group has all of its transactions.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Show what would happen now, and change nothing.
    #[arg(long, conflicts_with_all = ["wait", "cancel"])]
    pub(crate) dry_run: bool,
    /// Wait for the result. With --from, the command always does.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Withdraw a request that is waiting.
    #[arg(long, conflicts_with_all = ["wait", "accept_loss", "from"])]
    pub(crate) cancel: bool,
    /// How long the request waits for the source to become read-only, and for the group to catch up.
    #[arg(long, value_parser = parse_duration, default_value = "5m")]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) other: OtherGroup,
}

/// The source of a cutover, if that is a group too.
#[derive(Debug, Args)]
#[command(next_help_heading = "Between two groups")]
pub(crate) struct OtherGroup {
    /// The group that is the source. It is fenced first, and follows this group afterwards.
    #[arg(long, value_name = "GROUP", value_parser = parse_group)]
    pub(crate) from: Option<String>,
    /// The kubeconfig context of that group. Default: that of this group.
    #[arg(long, value_name = "CONTEXT", requires = "from")]
    pub(crate) from_context: Option<String>,
    /// The kubeconfig file of that group. Default: that of this group.
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) from_kubeconfig: Option<PathBuf>,
    /// The namespace of that group. Default: that of --namespace, or else its context's.
    #[arg(long, value_name = "NAMESPACE", requires = "from", value_parser = parse_namespace)]
    pub(crate) from_namespace: Option<String>,
    /// The address at which that group reaches this group's primary. Default: the one in its spec.source.
    #[arg(long, value_name = "HOST[:PORT]", requires = "from")]
    pub(crate) back_address: Option<String>,
    /// That group's Secret with an account on this group. Default: the one in its spec.source, or else the name of this group's.
    #[arg(long, value_name = "NAME", requires = "from")]
    pub(crate) back_secret: Option<String>,
}
