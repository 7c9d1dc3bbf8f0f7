//! Reads SQL files and splits them into statements, as the `mysql` client does.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use crate::operations::on_primary::Statement;

const QUOTES: [char; 3] = ['\'', '"', '`'];

/// Reads the statements of files and directories.
pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<Vec<Statement>> {
    let mut statements = Vec::new();
    for path in paths {
        for file in list_files(path)? {
            let name = file.display().to_string();
            let bytes = std::fs::read(&file).with_context(|| format!("reading {name}"))?;
            let text = str::from_utf8(&bytes).with_context(|| {
                format!("{name} is not UTF-8; convert it, and write binary values as mysqldump --hex-blob does")
            })?;
            // Otherwise a file whose lines end with CR alone could be one comment.
            let line_end = if text.contains('\n') { "\r\n" } else { "\r" };
            statements.extend(split(&name, &text.replace(line_end, "\n"))?);
        }
    }
    Ok(statements)
}

fn list_files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in path.read_dir().with_context(|| format!("reading {}", path.display()))? {
        let entry = entry?;
        // A mounted Secret has the hidden directory `..data`.
        if !entry.file_name().as_encoded_bytes().starts_with(b".") && !entry.path().is_dir() {
            files.push(entry.path());
        }
    }
    ensure!(
        !files.is_empty(),
        "{} has no files; if a Secret is mounted there, check that it exists and has keys",
        path.display()
    );
    files.sort();
    Ok(files)
}

fn split(file: &str, text: &str) -> anyhow::Result<Vec<Statement>> {
    let mut statements = Vec::new();
    let (mut rest, mut line, mut delimiter) = (text.trim_start_matches('\u{feff}'), 1, ";");
    let mut current: Option<Statement> = None;
    while !rest.is_empty() {
        let length = if current.is_none() && is_delimiter_command(rest) {
            let command = rest.lines().next().unwrap_or_default();
            let argument = command.split_whitespace().nth(1);
            let argument = argument
                .map(|word| word.trim_matches(QUOTES))
                .filter(|word| !word.is_empty());
            delimiter = argument.with_context(|| format!("{file}, line {line}: DELIMITER needs an argument"))?;
            command.len()
        } else if rest.starts_with(delimiter) {
            statements.extend(current.take());
            delimiter.len()
        } else {
            let Some((length, is_code)) = next_token(rest) else {
                bail!("{file}, line {line}: a quote or a comment is never closed");
            };
            ensure!(
                !assigns_log_bin(rest),
                "{file}, line {line}: sql_log_bin would keep changes from the replicas, and a failover would lose them; remove \
                 the statement, or run mysqldump with --set-gtid-purged=OFF"
            );
            if is_code && current.is_none() {
                current = Some(Statement {
                    place: format!("{file}, line {line}"),
                    text: String::new(),
                });
            }
            if let Some(statement) = &mut current {
                statement.text.push_str(rest.split_at(length).0);
            }
            length
        };
        let (consumed, following) = rest.split_at(length);
        line += consumed.matches('\n').count();
        rest = following;
    }
    statements.extend(current);
    Ok(statements)
}

fn assigns_log_bin(text: &str) -> bool {
    const NAME: &str = "sql_log_bin";
    let parts = text.trim_start_matches('`').split_at_checked(NAME.len());
    parts.is_some_and(|(name, rest)| {
        name.eq_ignore_ascii_case(NAME) && rest.trim_start_matches('`').trim_start().starts_with(['=', ':'])
    })
}

fn is_delimiter_command(text: &str) -> bool {
    let word = text.split(char::is_whitespace).next();
    word.is_some_and(|word| word.eq_ignore_ascii_case("delimiter"))
}

/// The length of the comment, quoted text or character at the start, and whether the server executes it. `None` if it has no end.
fn next_token(text: &str) -> Option<(usize, bool)> {
    let mut characters = text.char_indices();
    let (_, first) = characters.next()?;
    let is_dashed = text
        .strip_prefix("--")
        .is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace));
    if first == '#' || is_dashed {
        return Some((text.find('\n').unwrap_or(text.len()), false));
    }
    // The content of a versioned comment is code, and may have quotes.
    if let Some(comment) = text.strip_prefix("/*").filter(|comment| !comment.starts_with('!')) {
        return Some((comment.find("*/")? + "/**/".len(), false));
    }
    if !QUOTES.contains(&first) {
        return Some((first.len_utf8(), !first.is_whitespace()));
    }
    loop {
        let (index, character) = characters.next()?;
        if character == first {
            return Some((index + 1, true));
        }
        if character == '\\' && first != '`' {
            characters.next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{read, split};

    fn texts(script: &str) -> Vec<String> {
        split("f", script).unwrap().into_iter().map(|each| each.text).collect()
    }

    /// A delimiter inside quotes or comments ends no statement, and comments alone are not sent.
    #[test]
    fn only_a_delimiter_in_code_ends_a_statement() {
        for statement in [
            r"DO 'a;''b\';é', `c;\`",
            "DO \"a;\nb\"",
            "DO 1 -- it's; here\n+ 1 # ';\n",
            "DO /* '; */ 1--1",
            "/*!80000 DO '*/;' */",
            "CREATE TABLE t (\ndelimiter INT)",
        ] {
            let script = format!("\u{feff}-- a;\r\n{statement};; /* b; */ DO 2");
            assert_eq!(texts(&script), [statement, "DO 2"]);
        }
        assert!(texts("# nothing\n--").is_empty());
    }

    /// A comment ends at each kind of line end.
    #[test]
    fn every_line_end_is_understood() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for end in ["\n", "\r\n", "\r"] {
            std::fs::write(&file, format!("-- a{end}DO 1;{end}")).unwrap();
            assert_eq!(read(&[file.path().to_owned()]).unwrap().len(), 1, "{end:?}");
        }
    }

    /// `DELIMITER` keeps the body of a stored program in one statement.
    #[test]
    fn the_delimiter_can_be_changed() {
        let script = "delimiter $$\r\nCREATE PROCEDURE p() BEGIN DO 1; END$$\nDELIMITER ;\nDO 2;";
        assert_eq!(texts(script), ["CREATE PROCEDURE p() BEGIN DO 1; END", "DO 2"]);
        assert_eq!(texts("DELIMITER '$$'\nDO 1$$DO 2"), ["DO 1", "DO 2"]);
    }

    /// A file that turns binary logging off is refused, and one that only mentions the variable is not.
    #[test]
    fn unlogged_changes_are_refused() {
        for script in [
            "SET @@SESSION.SQL_LOG_BIN= 0",
            "/*!80000 set a=1,`sql_log_bin`\n:= OFF */",
        ] {
            let error = split("f", script).err().unwrap().to_string();
            assert!(error.contains("--set-gtid-purged=OFF"), "{error}");
        }
        assert_eq!(texts("DO @@sql_log_bin, 'sql_log_bin=0' -- sql_log_bin=0").len(), 1);
    }

    /// A malformed file is refused with its line, and without its text.
    #[test]
    fn a_malformed_file_is_refused() {
        for script in ["DO 1;\nDO 'hunter2", "\n/* hunter2", "\nDELIMITER\nhunter2"] {
            let error = split("f", script).err().unwrap().to_string();
            assert!(
                error.starts_with("f, line 2: ") && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    /// A directory's files are read in the order of their names, and the empty one of a missing Secret is refused.
    #[test]
    fn a_mounted_secret_is_read_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let paths = [directory.path().to_owned()];
        std::fs::create_dir(directory.path().join("..data")).unwrap();
        assert!(read(&paths).is_err());
        for (name, text) in [("2.sql", "\nDO 2"), ("1.sql", "DO 1")] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let statements = read(&paths).unwrap();
        assert_eq!(
            Vec::from_iter(statements.iter().map(|each| &each.text)),
            ["DO 1", "DO 2"]
        );
        assert!(statements[1].place.ends_with("2.sql, line 2"));
    }
}
