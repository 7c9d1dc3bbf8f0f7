//! `status`: one group in detail, or a list of them.

use anyhow::Context;
use serde_json::{Value, json};

use crate::api::{Server, parse_snapshot};
use crate::args::{Output, Status};
use crate::clock;
use crate::exit;
use crate::liveness::Leases;
use crate::render::{Columns, detail, list};
use crate::terminal::print_document;

/// Prints one group or a list of groups in the requested format.
pub(crate) async fn run(server: &Server, options: &Status) -> anyhow::Result<u8> {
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

impl Output {
    /// Formats a value as YAML if that was selected, and otherwise as JSON.
    pub(crate) fn serialize(self, value: &Value) -> anyhow::Result<String> {
        if self == Self::Yaml {
            return serde_saphyr::to_string(value).context("writing YAML");
        }
        Ok(format!(
            "{}\n",
            serde_json::to_string_pretty(value).context("writing JSON")?
        ))
    }
}
