//! The health check binary for public images. The NATS and API server images have no suitable tool, and no libraries,
//! so this binary is mounted into them with its own libraries and dynamic loader. A release build is static and has
//! neither: it is installed under the loader's name, so that the same health check command starts it.
//!
//! ```text
//! /probe/ld.so --library-path /probe /probe/bloodraven-compose ready …
//! ```

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// The binary's name in the probe volume.
const BINARY_NAME: &str = "bloodraven-compose";
/// The loader's name in the probe volume, on all architectures.
const LOADER: &str = "ld.so";
/// A health check starts with three loader arguments: this option, its value, and the binary to load.
const LIBRARY_PATH: &str = "--library-path";
const LOADER_ARGUMENT_COUNT: usize = 3;

/// Returns this binary, its loader and its libraries, keyed by their names in the probe volume.
pub(crate) fn files() -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let program = std::env::current_exe().context("locating the current executable")?;
    let maps = std::fs::read_to_string("/proc/self/maps").context("locating the executable's shared libraries")?;
    Ok(files_of(program, &maps))
}

/// Like [`files`], for any binary and the contents of its `/proc/<pid>/maps`.
fn files_of(program: PathBuf, maps: &str) -> BTreeMap<String, PathBuf> {
    let mut files: BTreeMap<String, PathBuf> = maps.lines().filter_map(library).collect();
    let name = if files.contains_key(LOADER) {
        BINARY_NAME
    } else {
        LOADER
    };
    files.insert(name.to_owned(), program);
    files
}

/// Removes the loader's arguments from a health check's command line.
pub(crate) fn own_arguments(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    if arguments.get(1).is_some_and(|first| first == LIBRARY_PATH) {
        arguments.drain(1..arguments.len().min(1 + LOADER_ARGUMENT_COUNT));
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
    use std::assert_matches;
    use std::collections::BTreeMap;
    use std::process::Command;

    use clap::Parser as _;

    use super::{BINARY_NAME, LOADER, files, files_of, own_arguments};
    use crate::{Arguments, Task};

    /// A program that prints its own memory map.
    const STATIC_PROGRAM: &str = r#"fn main() { print!("{}", std::fs::read_to_string("/proc/self/maps").unwrap()); }"#;

    /// The binary resolves all its libraries from the copied files, as it must in an image without libraries.
    #[test]
    fn the_program_needs_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        for (name, from) in files().unwrap() {
            std::fs::copy(from, dir.path().join(name)).unwrap();
        }
        let output = Command::new(dir.path().join(LOADER))
            .arg("--library-path")
            .arg(dir.path())
            .arg("--list")
            .arg(dir.path().join(BINARY_NAME))
            .output()
            .unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        let found: Vec<&str> = stdout
            .lines()
            .filter_map(|line| line.split_once(" => "))
            .map(|(_, path)| path)
            .collect();
        let own = dir.path().to_str().unwrap();
        assert!(
            !found.is_empty() && found.iter().all(|path| path.starts_with(own)),
            "{stdout}"
        );
    }

    /// A static binary is installed under the loader's name and needs no other file.
    #[test]
    fn a_static_program_takes_the_place_of_the_loader() {
        let dir = tempfile::tempdir().unwrap();
        let (source, program) = (dir.path().join("probe.rs"), dir.path().join("probe"));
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

    /// Under the loader's name, the binary parses every health check in the compose file, and leaves its own arguments
    /// unchanged.
    #[test]
    fn health_checks_are_understood_without_a_loader() {
        let compose = include_str!("../../../../compose/compose.yaml");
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
            assert_matches!(read.task, Task::Ready { .. }, "{check}");
            assert_eq!(own_arguments(arguments.iter().cloned()), arguments);
            understood += 1;
        }
        assert_eq!(
            understood, 4,
            "etcd, the API server, NATS and the components have one each"
        );
    }
}
