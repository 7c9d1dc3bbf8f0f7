//! Writes generated files, or reports how the committed ones differ.

use anyhow::{Context as _, bail};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Generated;

use crate::files::Files;

/// Writes the files that differ, or names them and fails.
pub(crate) fn write_or_compare(
    workspace: &Workspace,
    files: &Files,
    options: &Generated,
    command: &str,
) -> anyhow::Result<()> {
    let mut drift = Vec::new();
    for (path, wanted) in files {
        let target = workspace.path(path);
        let found = match std::fs::read_to_string(&target) {
            Ok(text) => Some(text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
        };
        let Some(difference) = first_difference(found.as_deref(), wanted) else {
            continue;
        };
        if options.check {
            drift.push(format!("{}: {difference}", path.display()));
            continue;
        }
        if let Some(dir) = target.parent() {
            std::fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
        }
        std::fs::write(&target, wanted).with_context(|| format!("writing {}", path.display()))?;
        println!("wrote {}", path.display());
    }
    if drift.is_empty() {
        println!("{} generated files are up to date", files.len());
        return Ok(());
    }
    for line in &drift {
        eprintln!("{line}");
    }
    bail!(
        "{} generated files are out of date; run `{command}` and commit the result",
        drift.len()
    )
}

/// Where the committed text first differs from the wanted one; nothing when they are equal.
fn first_difference(found: Option<&str>, wanted: &str) -> Option<String> {
    let Some(found) = found else {
        return Some("is missing".to_owned());
    };
    if found == wanted {
        return None;
    }
    let (mut committed, mut generated) = (found.lines(), wanted.lines());
    let mut number = 0_usize;
    loop {
        number += 1;
        match (committed.next(), generated.next()) {
            (Some(old), Some(new)) if old == new => {}
            (None, None) => return Some("differs in its last line break".to_owned()),
            (old, new) => {
                let shown =
                    |line: Option<&str>| line.map_or("the end of the file".to_owned(), |line| format!("{line:?}"));
                return Some(format!("line {number} is {}, expected {}", shown(old), shown(new)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::first_difference;

    /// Drift names the first line that differs, both ways, and a missing file as such.
    #[test]
    fn drift_names_the_line() {
        assert_eq!(first_difference(Some("a\nb\n"), "a\nb\n"), None);
        assert_eq!(first_difference(None, "a\n").unwrap(), "is missing");
        let changed = first_difference(Some("a\nb\nc\n"), "a\nx\nc\n").unwrap();
        assert_eq!(changed, r#"line 2 is "b", expected "x""#);
        let shorter = first_difference(Some("a\n"), "a\nb\n").unwrap();
        assert_eq!(shorter, r#"line 2 is the end of the file, expected "b""#);
        assert_eq!(
            first_difference(Some("a"), "a\n").unwrap(),
            "differs in its last line break"
        );
    }
}
