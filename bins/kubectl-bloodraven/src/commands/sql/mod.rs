//! `sql`: applies SQL files on the primary.

mod script;

use std::path::PathBuf;

use clap::Args;

use crate::cluster::api::ApiServer;
use crate::operations::on_primary::{self, OnPrimary, apply, lost};
use crate::output::exit::{self, report_error};

/// `sql`.
#[derive(Debug, Args)]
pub(crate) struct Sql {
    /// A file of SQL statements, or a directory whose files are applied in the order of their names. Repeat for more.
    #[arg(long, value_name = "PATH", required = true)]
    pub(crate) file: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) primary: OnPrimary,
}

/// Applies the files and returns the exit code.
pub(crate) async fn run(server: &ApiServer, options: &Sql) -> anyhow::Result<u8> {
    let statements = match script::read(&options.file) {
        Ok(statements) => statements,
        Err(error) => return Ok(report_error(exit::USAGE, &format!("nothing was applied: {error:#}"))),
    };
    on_primary::run(server, &options.primary, async |session, site| {
        // A stored program keeps the SQL mode of the session that creates it.
        session
            .query("SET SESSION sql_mode = DEFAULT")
            .await
            .map_err(|_| lost(site))?;
        apply(session, site, &statements).await?;
        Ok(format!("applied {} statements on {site}", statements.len()))
    })
    .await
}
