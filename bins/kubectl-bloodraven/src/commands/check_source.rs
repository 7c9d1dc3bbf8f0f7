//! `check-source`: finds the obstacles to a move before any group exists, and prints the values for that group.

use std::path::PathBuf;

use anyhow::Context as _;
use bloodraven_mysql::{Administrator, ClientTls, Pin, PinError, unsupported_reason};
use bloodraven_mysql_admin::query;
use bloodraven_ports::ServerAddress;
use bloodraven_prerequisites::{Finding, Role};
use bloodraven_reconcile::standby::series;
use bloodraven_types::source::SourceSpec;
use bloodraven_types::tls::TlsMode;
use clap::Args;
use serde_json::json;

use crate::output::exit::{self, report_error};
use crate::output::render::{self, sort_by_severity};
use crate::servers::args::SslMode;
use crate::servers::differences::flags;
use crate::servers::dump::{Definitions, snapshot};
use crate::servers::passwords::read_password;
use crate::servers::source::address::parse_address;
use crate::servers::source::obstacles::{Obstacle, Survey};
use crate::servers::source::values::{self, Remedy};
use crate::servers::source::{self, CONNECT_TIMEOUT, ServerFacts, Source};

/// The release series of the chart's default image.
const CHART_SERIES: (u32, u32) = (8, 4);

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

/// Runs the command.
pub(crate) async fn run(options: &CheckSource) -> anyhow::Result<u8> {
    let (host, port) = match parse_address(&options.address) {
        Ok(address) => address,
        Err(error) => {
            return Ok(report_error(
                exit::USAGE,
                &format!("{error:#}; expected HOST or HOST:PORT"),
            ));
        }
    };
    let address = source::server_address(host.clone(), port);
    let chosen = SslMode::choose(options.ssl_mode, options.ssl_ca.clone());
    let tls = match chosen.clone() {
        Some(tls) => tls,
        None => trust_presented_authority(&address).await?,
    };
    let password = read_password(&options.user, options.password_file.as_deref())?;
    let spec = SourceSpec::new(host, port, String::new());
    let source = Source::at(spec, address, (&options.user, password.into()), tls)?;
    let mut session = source.connect().await?;
    let version: String = query::value(&mut session, "VERSION()").await?;
    if let Some(reason) = unsupported_reason(&version) {
        return Ok(report(vec![Finding::error(reason)]));
    }
    let (mut found, remedies) = examine(&mut session, &version).await?;
    if options.ssl_ca.is_some() {
        found.push(Finding::note(
            "add the file of --ssl-ca to the source's Secret as ca.crt",
        ));
    }
    let code = report(found);
    let port = (port != 3306).then(|| format!("    port: {port}\n"));
    let mode = chosen.filter(|tls| tls.mode != TlsMode::VerifyCa);
    let mode = mode.map(|tls| format!("    tls: {{mode: {}}}\n", tls.mode));
    print!(
        "\n# The values for the group:\nspec:\n  source:\n    host: {}\n{}{}{}",
        json!(source.spec.host),
        port.unwrap_or_default(),
        mode.unwrap_or_default(),
        values::render(&remedies)
    );
    Ok(code)
}

fn report(found: Vec<Finding>) -> u8 {
    let found = sort_by_severity(found);
    print!("{}", render::findings_about(&found, "source"));
    exit::for_findings(&found)
}

/// Decides as the controllers will at their first contact.
async fn trust_presented_authority(address: &ServerAddress) -> anyhow::Result<ClientTls> {
    let pin = match Pin::find(address, &address.host, CONNECT_TIMEOUT).await {
        Err(error @ PinError::Unverifiable(_)) => {
            anyhow::bail!("no password was sent: {error}; pass its CA with --ssl-ca")
        }
        found => found?,
    };
    if !pin.is_public {
        eprintln!("trusting the CA that the source presents; to verify it, pass --ssl-ca");
    }
    Ok(ClientTls {
        ca_pem: Some(pin.authority),
        ..ClientTls::new(pin.mode, None)
    })
}

/// Returns what the values cannot remedy, and the values.
async fn examine(session: &mut Administrator, version: &str) -> anyhow::Result<(Vec<Finding>, Vec<Remedy>)> {
    let survey = Survey::read(session).await.context("cannot read the source")?;
    let (mut group, mut remedies) = (ServerFacts::of_chart(), Vec::new());
    if let Some((major, minor)) = series(version).filter(|series| *series > CHART_SERIES) {
        remedies.push(Remedy::Release(format!("{major}.{minor}")));
        group.set_version(version);
    }
    // A fix may end with a statement to paste, so nothing is appended to it.
    let acceptable = |mut finding: Finding, name: &str| {
        finding.detail = format!("{} (seed accepts this with {})", finding.detail, flags([name]));
        finding
    };
    let mut found = Vec::from_iter(survey.describe_writers());
    for Obstacle {
        finding, name, remedy, ..
    } in survey.find_obstacles(&[group])
    {
        match (remedy, name) {
            (Some(remedy), _) => remedies.push(remedy),
            (None, Some(name)) => found.push(acceptable(finding, &name)),
            (None, None) => found.push(finding),
        }
    }
    if let Some(accounts) = &survey.accounts {
        let own = Role::ALL.map(Role::default_user);
        let colliding = accounts
            .accounts
            .keys()
            .filter(|name| own.contains(&name.user.as_str()));
        found.extend(colliding.map(|name| {
            Finding::warning(format!(
                "the source has the account {name}, whose name the group uses by default"
            ))
            .with_fix("rename it there, or set controllers.mysqlUser and controllers.replicationUser")
        }));
        let differences = Definitions::read(session).await?.find_differences();
        found.extend(differences.map(|one| acceptable(Finding::error(one.problem), &one.name)));
        found.extend(snapshot::find_hidden_xa(session).await?.map(Finding::error));
    }
    Ok((found, remedies))
}
