//! `status`: one group in detail, or a list of them.

pub(crate) mod watch;

use clap::Args;
use serde_json::json;

use crate::clock;
use crate::cluster::api::{ApiServer, parse_snapshot};
use crate::cluster::liveness::Leases;
use crate::output::exit;
use crate::output::format::Output;
use crate::output::render::{Columns, detail, list};
use crate::output::terminal::print_document;
use crate::values::parse_group;

/// `status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Name of the group. Default: list all groups.
    #[arg(value_parser = parse_group)]
    pub(crate) group: Option<String>,
    /// List the groups in all namespaces.
    #[arg(long, short = 'A', conflicts_with = "group")]
    pub(crate) all_namespaces: bool,
    /// Keep the output up to date until Ctrl-C. Redraws a terminal, and appends each change to a pipe or a file.
    #[arg(long, short)]
    pub(crate) watch: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

/// Prints one group or a list of groups in the requested format.
pub(crate) async fn run(server: &ApiServer, options: &Status) -> anyhow::Result<u8> {
    let columns = options.columns();
    let Some(name) = &options.group else {
        let stored = server.list_raw_groups(options.all_namespaces).await?;
        match options.output {
            Output::Json | Output::Yaml => {
                let items = json!({ "apiVersion": "v1", "kind": "List", "items": stored });
                print_document(&options.output.serialize(&items)?);
            }
            Output::Table | Output::Wide if stored.is_empty() => eprintln!("no groups found"),
            Output::Table | Output::Wide => {
                let mut groups: Vec<_> = stored.into_iter().map(parse_snapshot).collect();
                let leases = Leases::read(server).await;
                groups.iter_mut().flatten().for_each(|seen| seen.observe(&leases));
                // An unreadable group fails the command, but must not hide the others.
                print!("{}", list(groups.iter().flatten(), columns, clock::now()));
                groups.into_iter().try_for_each(|group| group.map(drop))?;
            }
        }
        return Ok(exit::SUCCESS);
    };
    let Some(stored) = server.get_raw_group(name).await? else {
        eprintln!("{}", server.missing_group_message(name).await);
        return Ok(exit::NOT_STARTED);
    };
    match options.output {
        Output::Json | Output::Yaml => print_document(&options.output.serialize(&stored)?),
        Output::Table | Output::Wide => {
            let mut seen = parse_snapshot(stored)?;
            seen.observe(&Leases::read(server).await);
            print!("{}", detail(&seen, columns, clock::now()));
        }
    }
    Ok(exit::SUCCESS)
}

impl Status {
    pub(crate) fn columns(&self) -> Columns {
        Columns {
            wide: self.output == Output::Wide,
            namespace: self.all_namespaces,
        }
    }
}
