//! Checks each controller's entry in the `PARTS` table of `libs/formats/messages` against its sources. NATS permissions are
//! derived from that table, so a fact missing from it would be dropped silently.

use std::collections::BTreeSet;

use anyhow::bail;
use bloodraven_messages::v1::{FACTS, PARTS, Part};
use bloodraven_tasks::Workspace;

use super::producers::fact_variant;
use super::source::{Source, read_deployed};

/// The associated constant in which a controller lists its commands.
const COMMANDS: &str = "COMMANDS";

/// Fails if the table disagrees with the sources.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    let sources = read_deployed(workspace)?;
    for part in &PARTS {
        let logic = format!("libs/control/controllers/src/{}", part.program.replace('-', "_"));
        let binary = format!("bins/{}", part.program);
        let own = sources
            .iter()
            .filter(|source| source.path.starts_with(&logic) || source.path.starts_with(&binary));
        compare(part, &own.collect::<Vec<_>>())?;
    }
    Ok(())
}

fn compare(part: &Part, sources: &[&Source]) -> anyhow::Result<()> {
    let is_reported = |name: &&str| sources.iter().any(|source| source.values.contains(&fact_variant(name)));
    let facts: BTreeSet<&str> = FACTS.into_iter().filter(is_reported).collect();
    let constants = sources.iter().flat_map(|source| &source.constants);
    let commands: BTreeSet<&str> = constants
        .filter(|constant| constant.name == COMMANDS)
        .flat_map(|constant| constant.strings.iter().map(String::as_str))
        .collect();
    let table = (set(part.facts), set(part.commands));
    if (&facts, &commands) != (&table.0, &table.1) {
        bail!(
            "{} reports {facts:?} and executes {commands:?}; update its entry in libs/formats/messages/src/v1/parts.rs, which has {:?} and {:?}",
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

#[cfg(test)]
mod tests {
    use bloodraven_messages::v1::Role;

    use super::*;

    /// The error names facts and commands that are missing from the table or extra in it.
    #[test]
    fn a_table_that_is_wrong_is_refused() {
        let source = Source::of(
            r#"impl Work for Fencer { const COMMANDS: &[&str] = &["fence", "drain"]; }
            fn f() -> Fact { Fact::FenceFailed(failed) }"#,
        );
        let part = |facts, commands| Part {
            program: "fencer",
            facts,
            commands,
            role: Role::Executor,
        };
        let files = [&source];
        assert!(compare(&part(&["fence-failed"], &["drain", "fence"]), &files).is_ok());
        for wrong in [part(&["fence-failed"], &["fence"]), part(&[], &["fence", "drain"])] {
            let error = compare(&wrong, &files).unwrap_err().to_string();
            assert!(error.contains("fencer reports {\"fence-failed\"}"), "{error}");
        }
    }
}
