//! `runbook`: prints a section of the runbook.

use clap::Args;

use crate::output::exit;
use crate::output::runbook::{find, sections};

/// Arguments of `runbook`.
#[derive(Debug, Args)]
pub(crate) struct Runbook {
    /// The name of an alert, or a link to the runbook from an Event. Default: list the sections.
    pub(crate) section: Option<String>,
}

/// Prints the section that the options name, or else all titles.
pub(crate) fn run(options: &Runbook) -> u8 {
    let Some(wanted) = &options.section else {
        sections().for_each(|(title, _)| println!("{title}"));
        return exit::SUCCESS;
    };
    match find(wanted) {
        Some((title, text)) => {
            print!("{title}\n{text}");
            exit::SUCCESS
        }
        None => exit::report_error(
            exit::USAGE,
            &format!("the runbook has no section {wanted:?}; to list them, run: kubectl bloodraven runbook"),
        ),
    }
}
