//! Replays the fuzzing corpus and mutations of it, so that past findings cannot regress.
#![expect(clippy::unwrap_used, reason = "helpers of tests may panic as tests may")]

use std::path::{Path, PathBuf};

use bloodraven_fuzz::{TARGETS, Target};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, TestRunner};

/// Number of mutated inputs for each target.
const MUTANTS: u32 = 20_000;

/// One mutation of an input.
#[derive(Clone, Debug)]
enum Edit {
    Put(Index, u8),
    Insert(Index, Vec<u8>),
    Remove(Index, u8),
    Repeat(Index, Index),
}

fn edit() -> impl Strategy<Value = Edit> {
    // Tokens of the grammars, so that mutants often stay close to valid input.
    let tokens = prop::sample::select(vec![
        ":",
        "-",
        ",",
        "=",
        "0",
        "1",
        "9223372036854775807",
        "18446744073709551616",
        " ",
        "\n",
        "\0",
        "tag",
        "{",
        "}",
        "\"",
        "null",
        "-1",
        "1e400",
        "maxLagWait=",
        "\u{e9}",
        "%",
        ".",
        "e1",
        "[",
        "]",
        "T",
        "Z",
    ]);
    prop_oneof![
        (any::<Index>(), any::<u8>()).prop_map(|(place, byte)| Edit::Put(place, byte)),
        (any::<Index>(), tokens).prop_map(|(place, token)| Edit::Insert(place, token.as_bytes().to_vec())),
        (any::<Index>(), 1..40_u8).prop_map(|(place, length)| Edit::Remove(place, length)),
        (any::<Index>(), any::<Index>()).prop_map(|(from, to)| Edit::Repeat(from, to)),
    ]
}

fn apply(bytes: &mut Vec<u8>, edit: &Edit) {
    let place = |index: &Index| index.index(bytes.len() + 1);
    match edit {
        Edit::Put(at, byte) => {
            let at = place(at);
            if let Some(there) = bytes.get_mut(at) {
                *there = *byte;
            }
        }
        Edit::Insert(at, token) => {
            let at = place(at);
            bytes.splice(at..at, token.iter().copied());
        }
        Edit::Remove(at, length) => {
            let at = place(at);
            let end = bytes.len().min(at + usize::from(*length));
            bytes.drain(at..end);
        }
        Edit::Repeat(from, to) => {
            let (from, to) = (place(from), place(to));
            let piece = bytes.get(from.min(to)..from.max(to)).unwrap().to_vec();
            bytes.splice(to..to, piece);
        }
    }
}

fn corpus(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut directories = vec![here.join("corpus").join(target)];
    if target == "envelope" {
        // The golden directory already has one message of each name.
        directories.push(here.join("../../../schemas/v1/golden"));
    }
    let mut files: Vec<_> = directories
        .iter()
        .flat_map(|directory| std::fs::read_dir(directory).unwrap())
        .map(|entry| entry.unwrap().path())
        .map(|path| (path.clone(), std::fs::read(path).unwrap()))
        .collect();
    files.sort();
    files
}

fn replay((name, target): Target) {
    let files = corpus(name);
    assert!(files.len() >= 8, "the corpus of {name} is gone");
    for (path, bytes) in &files {
        println!("{}", path.display());
        target(bytes);
    }
    let strategy = (any::<Index>(), prop::collection::vec(edit(), 1..8));
    let config = Config {
        cases: MUTANTS,
        ..Config::default()
    };
    let mut runner = TestRunner::new(config);
    let outcome = runner.run(&strategy, |(file, edits)| {
        let (_, bytes) = file.get(&files);
        let mut bytes = bytes.clone();
        edits.iter().for_each(|edit| apply(&mut bytes, edit));
        target(&bytes);
        Ok(())
    });
    outcome.unwrap();
}

/// The annotation's grammar, over its corpus and mutants of it. spec: PF-REQ-02, PF-REQ-03, PF-REQ-04
#[test]
fn annotation() {
    replay(TARGETS[0]);
}

/// The per-run annotations, over their corpus and mutants of it. spec: PF-CLM-06, PF-DUR-03
#[test]
fn run_since() {
    replay(TARGETS[1]);
}

/// GTID sets and their algebra, over their corpus and mutants of it. report: B08
#[test]
fn gtid() {
    replay(TARGETS[2]);
}

/// Envelopes, over their corpus, which has one of each message, and mutants of it. report: B49
#[test]
fn envelope() {
    replay(TARGETS[3]);
}

/// Terminal markers, over their corpus and mutants of it. spec: PF-DUR-04, PF-DUR-06
#[test]
fn marker() {
    replay(TARGETS[4]);
}

/// The packets that the proxy parses, over their corpus and mutants of it.
#[test]
fn mysql() {
    replay(TARGETS[5]);
}

/// Every fuzz target is replayed here and has a fuzzing binary.
#[test]
fn targets_are_complete() {
    assert_eq!(
        TARGETS.map(|(name, _)| name),
        ["annotation", "run_since", "gtid", "envelope", "marker", "mysql"]
    );
    for (name, _) in TARGETS {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("targets/fuzz_targets/{name}.rs"));
        let text = std::fs::read_to_string(source).unwrap();
        assert!(text.contains(&format!("bloodraven_fuzz::{name}(")), "{text}");
    }
}
