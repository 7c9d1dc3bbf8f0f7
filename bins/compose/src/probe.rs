//! The program by which the health checks of public images ask their servers. Those of NATS and of the API server have nothing that could, not
//! even libraries: this program goes there with its own, and its loader starts it. In a release image it has neither libraries nor a loader.
//! There it stands in the loader's place, so that the same health check starts it.
//!
//! ```text
//! /probe/ld.so --library-path /probe /probe/bloodraven-compose ready …
//! ```

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// The program's name there.
const PROGRAM: &str = "bloodraven-compose";
/// The loader's name there, whatever the processor.
const LOADER: &str = "ld.so";
/// What a health check begins with: this option of the loader, its value, and the program to load.
const LIBRARY_PATH: &str = "--library-path";
const FOR_THE_LOADER: usize = 3;

/// This program and what it was loaded with, by their names there.
pub(crate) fn files() -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let program = std::env::current_exe().context("looking for this program")?;
    let maps = std::fs::read_to_string("/proc/self/maps").context("looking for this program's libraries")?;
    Ok(files_of(program, &maps))
}

/// The same for any program, by its `/proc/<pid>/maps`.
fn files_of(program: PathBuf, maps: &str) -> BTreeMap<String, PathBuf> {
    let mut files: BTreeMap<String, PathBuf> = maps.lines().filter_map(library).collect();
    let name = if files.contains_key(LOADER) { PROGRAM } else { LOADER };
    files.insert(name.to_owned(), program);
    files
}

/// This program's arguments without those that a health check has for the loader.
pub(crate) fn own_arguments(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    if arguments.get(1).is_some_and(|first| first == LIBRARY_PATH) {
        arguments.drain(1..arguments.len().min(1 + FOR_THE_LOADER));
    }
    arguments
}

/// The library in a line of `/proc/<pid>/maps`.
fn library(line: &str) -> Option<(String, PathBuf)> {
    let path = Path::new(line.get(line.find('/')?..)?);
    let name = path.file_name()?.to_str()?;
    if name.starts_with("ld-linux") {
        return Some((LOADER.to_owned(), path.to_owned()));
    }
    name.contains(".so").then(|| (name.to_owned(), path.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::process::Command;

    use clap::Parser as _;

    use super::{LOADER, PROGRAM, files, files_of, own_arguments};
    use crate::{Arguments, Verb};

    /// Prints what a program finds out about itself.
    const STATIC_PROGRAM: &str = r#"fn main() { print!("{}", std::fs::read_to_string("/proc/self/maps").unwrap()); }"#;

    /// The program finds all its libraries among these files, as it has to in an image that has none.
    #[test]
    fn the_program_needs_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        for (name, from) in files().unwrap() {
            std::fs::copy(from, folder.path().join(name)).unwrap();
        }
        let output = Command::new(folder.path().join(LOADER))
            .arg("--library-path")
            .arg(folder.path())
            .arg("--list")
            .arg(folder.path().join(PROGRAM))
            .output()
            .unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        let found: Vec<&str> = said
            .lines()
            .filter_map(|line| line.split_once(" => "))
            .map(|(_, path)| path)
            .collect();
        let own = folder.path().to_str().unwrap();
        assert!(
            !found.is_empty() && found.iter().all(|path| path.starts_with(own)),
            "{said}"
        );
    }

    /// A program without a loader takes the loader's place, and needs no file beside it.
    #[test]
    fn a_static_program_takes_the_place_of_the_loader() {
        let folder = tempfile::tempdir().unwrap();
        let (source, program) = (folder.path().join("probe.rs"), folder.path().join("probe"));
        std::fs::write(&source, STATIC_PROGRAM).unwrap();
        let mut compiler = Command::new("rustc");
        compiler.args(["-C", "target-feature=+crt-static", "-o"]);
        let output = compiler.arg(&program).arg(&source).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let output = Command::new(&program).output().unwrap();
        let maps = String::from_utf8(output.stdout).unwrap();
        assert!(maps.contains(program.to_str().unwrap()), "{maps}");
        let expected = BTreeMap::from([(LOADER.to_owned(), program.clone())]);
        assert_eq!(files_of(program, &maps), expected);
    }

    /// In the loader's place the program understands every health check of the compose file, and its own arguments stay as they are.
    #[test]
    fn health_checks_are_understood_without_a_loader() {
        let compose = include_str!("../../../compose/compose.yaml");
        let checks = compose.lines().filter_map(|line| {
            let words = line.trim().strip_prefix("test: [CMD, ")?.strip_suffix(']')?;
            words.starts_with("/probe/").then_some(words)
        });
        let mut understood = 0;
        for check in checks {
            let words: Vec<&str> = check.split(", ").map(|word| word.trim_matches('"')).collect();
            assert_eq!(words[0], format!("/probe/{LOADER}"));
            let arguments = own_arguments(words.iter().map(Into::into));
            let read = Arguments::try_parse_from(&arguments).unwrap();
            assert!(matches!(read.verb, Verb::Ready { .. }), "{check}");
            assert_eq!(own_arguments(arguments.iter().cloned()), arguments);
            understood += 1;
        }
        assert_eq!(understood, 3, "etcd, the API server and NATS have one each");
    }
}
