//! `errant`: prints a site's errant transactions, or those that its sidecar saved before they were discarded.

use std::fs::File;
use std::io::{self, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use bloodraven_group::fitness;
use bloodraven_mysql::binlog::{PrintError, Printer};
use bloodraven_mysql::keyring::LogFile;
use bloodraven_ports::contain_panic;
use bloodraven_types::{SiteName, SiteState};
use clap::Args;

use crate::cluster::api::ApiServer;
use crate::cluster::queries::find_site;
use crate::output::exit;
use crate::output::terminal::escape_lines;
use crate::servers::args::Access;
use crate::servers::client::Target;
use crate::servers::download::download;
use crate::servers::login::open_login;
use crate::servers::passwords;
use crate::servers::route::{Forwarding, check_addresses};
use crate::values::parse_group;

/// `errant`.
#[derive(Debug, Args)]
pub(crate) struct Errant {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the site.
    pub(crate) site: String,
    /// Print the saved transactions even if the site has errant ones.
    #[arg(long)]
    pub(crate) saved: bool,
    /// Print this local binary log instead, such as a copy of an earlier saved tail.
    #[arg(long, value_name = "FILE", conflicts_with = "saved")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// The transactions to print.
enum Transactions {
    /// This GTID set, from the server's binary logs.
    OnServer(String),
    /// All of this binary log file.
    InFile(PathBuf),
}

pub(crate) async fn run(server: &ApiServer, options: &Errant) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let site = match find_site(&group, &SiteName::new(&options.site)) {
        Ok(site) => site,
        Err(error) => return Ok(exit::report_error(exit::USAGE, &error.to_string())),
    };
    let (name, status) = (&site.name, fitness::status_of(&group, &site.name));
    let copy;
    let source = if let Some(path) = &options.file {
        Transactions::InFile(path.clone())
    } else if let Some(errant) = status
        .and_then(|status| status.divergent_gtid.as_ref())
        .filter(|_| !options.saved)
    {
        eprintln!("Errant transactions of {name}: {errant}");
        Transactions::OnServer(errant.clone())
    } else if let Some(saved) = status.and_then(|status| status.saved_tail.as_ref()) {
        eprintln!(
            "Unacknowledged transactions of {name}, saved after failover {}: {}",
            saved.run_id, saved.gtid_set
        );
        let advice = || {
            format!(
                "cannot fetch {} from the sidecar; copy it to this machine and pass --file",
                saved.path
            )
        };
        copy = download(server, &group, site, &saved.path).await.with_context(advice)?;
        Transactions::InFile(copy.path().to_owned())
    } else if status.is_some_and(|status| status.state == SiteState::Unreachable) {
        let problem = format!("{name} does not respond; start it, and run this command again");
        return Ok(exit::report_error(exit::NOT_STARTED, &problem));
    } else {
        eprintln!(
            "the status shows no such transactions for {name}; a site is compared only while it and the primary respond"
        );
        return Ok(exit::NOT_STARTED);
    };
    let access = &options.access;
    check_addresses(&group, access)?;
    let given = passwords::administrator_credentials(server, &group, access).await?;
    // A file can be printed without the server, although without the names of the columns.
    let is_optional = given.is_none() && matches!(source, Transactions::InFile(_));
    let (route, login) = match open_login(server, &group, access, given.as_ref(), site, Forwarding::IfUnreachable).await
    {
        Ok(Some((_, login))) if is_optional && login.connect().await.is_err() => (None, None),
        Err(_) if is_optional => (None, None),
        opened => opened?.unzip(),
    };
    // The client library panics on some malformed events.
    let printed = contain_panic(Box::pin(print_transactions(source, login))).await;
    let printed = printed.context("cannot decode the binary log").flatten();
    printed.map_err(|error| {
        route
            .and_then(|route| route.forwarding_failure())
            .map_or(error, anyhow::Error::msg)
    })?;
    Ok(exit::SUCCESS)
}

/// Prints transactions as they are decoded. The server in `login` provides the column names.
async fn print_transactions(source: Transactions, login: Option<Target>) -> anyhow::Result<()> {
    let catalog = match &login {
        Some(login) => Some(login.connect().await?),
        None => None,
    };
    let mut printer = Printer::new(catalog, |line| writeln!(io::stdout(), "{}", escape_lines(&line)));
    let printed = match source {
        Transactions::InFile(path) => {
            let file = open(&path).with_context(|| path.display().to_string())?;
            printer.print_file(BufReader::new(file)).await
        }
        Transactions::OnServer(wanted) => {
            let login = login.context("the transactions are on the server; pass --user or --secret")?;
            printer.print_from_server(login.connect().await?, &wanted).await
        }
    };
    match printed {
        // The reader, such as a pager, has exited.
        Err(PrintError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        // The message already includes its source, which would otherwise be printed twice.
        printed => printed.map_err(|error| anyhow!("{error}")),
    }
}

/// Decryption needs a regular file, but plain logs may also come from a pipe.
fn open(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    Ok(if path.is_file() {
        Box::new(LogFile::open_tail(path)?)
    } else {
        Box::new(File::open(path)?)
    })
}
