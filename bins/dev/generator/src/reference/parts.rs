//! Checks each controller's entry in the `PARTS` table of `libs/messages` against its sources. NATS permissions are
//! derived from that table, so a fact missing from it would be dropped silently.

use std::collections::BTreeSet;

use anyhow::bail;
use bloodraven_messages::latest::{FACTS, PARTS, Part};
use bloodraven_tasks::Workspace;

use super::producers::{expressions, is_produced};
use super::scan::read_sources;

/// The source text that precedes a controller's list of commands.
const COMMANDS: &str = "const COMMANDS: &'static [&'static str] = &[";

/// Fails if the table disagrees with the sources.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    for part in &PARTS {
        let mut files = Vec::new();
        let procedures = format!("libs/controllers/src/{}", part.program.replace('-', "_"));
        for folder in [procedures, format!("bins/{}/src", part.program)] {
            let folder = workspace.path(&folder);
            if folder.is_dir() {
                read_sources(&folder, &mut files)?;
            }
        }
        compare(part, &files)?;
    }
    Ok(())
}

fn compare(part: &Part, files: &[String]) -> anyhow::Result<()> {
    let code: Vec<String> = files.iter().map(|file| expressions(file)).collect();
    let is_reported = |name: &&&str| {
        code.iter()
            .any(|file| is_produced(file, &format!("Fact::{}", variant(name))))
    };
    let facts: BTreeSet<&str> = FACTS.iter().filter(is_reported).copied().collect();
    let commands: BTreeSet<&str> = files.iter().flat_map(|file| commands(file)).collect();
    let table = (set(part.facts), set(part.commands));
    if (&facts, &commands) != (&table.0, &table.1) {
        bail!(
            "{} reports {facts:?} and executes {commands:?}; update its entry in libs/messages/src/v1/parts.rs, which has {:?} and {:?}",
            part.program,
            table.0,
            table.1
        );
    }
    Ok(())
}

fn set<'a>(names: &[&'a str]) -> BTreeSet<&'a str> {
    names.iter().copied().collect()
}

/// Converts a wire name such as `cache-synced` to its variant name.
fn variant(name: &str) -> String {
    let words = name.split('-').map(|word| {
        let mut letters = word.chars();
        letters
            .next()
            .map(|first| first.to_ascii_uppercase().to_string() + letters.as_str())
    });
    words.flatten().collect()
}

/// The commands that a source file declares.
fn commands(file: &str) -> Vec<&str> {
    let list = file.split_once(COMMANDS).and_then(|(_, rest)| rest.split_once(']'));
    list.map_or_else(Vec::new, |(names, _)| names.split('"').skip(1).step_by(2).collect())
}

#[cfg(test)]
mod tests {
    use bloodraven_messages::latest::Role;

    use super::*;

    /// The error names facts and commands that are missing from the table or extra in it.
    #[test]
    fn a_table_that_is_wrong_is_refused() {
        let source = format!("{COMMANDS}\"fence\", \"drain\"];\nfn f() -> Fact {{ Fact::FenceFailed(failed) }}");
        let part = |facts, commands| Part {
            program: "fencer",
            facts,
            commands,
            role: Role::Executor,
        };
        let files = [source];
        assert!(compare(&part(&["fence-failed"], &["drain", "fence"]), &files).is_ok());
        for wrong in [part(&["fence-failed"], &["fence"]), part(&[], &["fence", "drain"])] {
            let error = compare(&wrong, &files).unwrap_err().to_string();
            assert!(error.contains("fencer reports {\"fence-failed\"}"), "{error}");
        }
    }
}
