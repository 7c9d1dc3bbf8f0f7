//! Shell completion. kubectl runs `kubectl_complete-bloodraven` with the words typed after the plugin's name, the last
//! of which is incomplete. The output is one candidate per line, then a directive that says whether to complete file
//! names.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use clap::{Arg, Command, CommandFactory};

use crate::args::Arguments;
use crate::cluster::api::ApiServer;
use crate::cluster::kubeconfig::Cluster;
use crate::output::exit;

/// The executable name that kubectl runs for completion.
const COMPLETION_BINARY: &str = "kubectl_complete-bloodraven";
/// The hidden subcommand that does the same under the plugin's own name.
const COMPLETION_SUBCOMMAND: &str = "__complete";
/// The timeout for API requests. It is short because the user is waiting after pressing Tab.
const API_TIMEOUT: Duration = Duration::from_secs(2);
/// The final directive: offer only the listed candidates, or complete file names.
const NO_FILES_DIRECTIVE: &str = ":4";
const FILES_DIRECTIVE: &str = ":0";

/// The kind of value that is valid at the cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Completion {
    /// One of these values, each with its description.
    Words(Vec<(String, String)>),
    /// A group of the namespace.
    Group,
    /// A site of this group.
    Site(String),
    /// A file.
    File,
}

/// The words to complete, or `None` if the binary was not run for completion.
pub(crate) fn words_to_complete(arguments: impl Iterator<Item = OsString>) -> Option<Vec<String>> {
    let mut words = arguments.map(|word| word.to_string_lossy().into_owned()).peekable();
    let program = words.next()?;
    let is_named = Path::new(&program)
        .file_name()
        .is_some_and(|name| name == COMPLETION_BINARY);
    (is_named || words.next_if(|word| word == COMPLETION_SUBCOMMAND).is_some()).then(|| words.collect())
}

/// Prints the completion candidates for kubectl.
pub(crate) async fn run(words: &[String]) -> u8 {
    let Some((unfinished, before)) = words.split_last() else {
        return exit::USAGE;
    };
    let wanted = expected_completion(&Arguments::command(), before, unfinished);
    let last = if wanted == Completion::File {
        FILES_DIRECTIVE
    } else {
        NO_FILES_DIRECTIVE
    };
    let offered = match wanted {
        Completion::Words(words) => words,
        Completion::File => Vec::new(),
        Completion::Group | Completion::Site(_) => {
            // Errors are ignored because printing one would corrupt the line being typed.
            let named = tokio::time::timeout(API_TIMEOUT, fetch_names(&cluster(before), &wanted)).await;
            let named = named.ok().and_then(Result::ok).unwrap_or_default();
            named.into_iter().map(|name| (name, String::new())).collect()
        }
    };
    for (word, what) in offered.iter().filter(|(word, _)| word.starts_with(unfinished)) {
        println!("{}", format!("{word}\t{what}").trim_end());
    }
    println!("{last}");
    exit::SUCCESS
}

/// Reads the names of groups, or of the sites of one.
async fn fetch_names(cluster: &Cluster, wanted: &Completion) -> anyhow::Result<Vec<String>> {
    let server = ApiServer::connect(cluster).await?;
    if let Completion::Site(group) = wanted {
        let sites = server.group(group).await?.spec.sites;
        return Ok(sites.iter().map(|site| site.name.to_string()).collect());
    }
    let groups = server.list_raw_groups(false).await?;
    let name = |group: &serde_json::Value| Some(group.pointer("/metadata/name")?.as_str()?.to_owned());
    Ok(groups.iter().filter_map(name).collect())
}

/// Determines the kind of value that can follow `before`.
fn expected_completion(root: &Command, before: &[String], unfinished: &str) -> Completion {
    let mut command = root;
    let mut values = Vec::new();
    let mut open: Option<&Arg> = None;
    for word in before {
        if open.take().is_some() {
        } else if word.starts_with('-') {
            open = find_flag(root, command, word).filter(|arg| takes_value(arg));
        } else if let Some(next) = command.find_subcommand(word) {
            command = next;
        } else {
            values.push(word.clone());
        }
    }
    if let Some(arg) = open {
        return value_completion(arg, &values);
    }
    if unfinished.starts_with('-') {
        let global = root.get_arguments().filter(|_| command.get_name() != root.get_name());
        let flags = command.get_arguments().chain(global);
        let shown = flags.filter(|arg| !arg.is_hide_set());
        return Completion::Words(
            shown
                .filter_map(|arg| Some((format!("--{}", arg.get_long()?), help(arg))))
                .collect(),
        );
    }
    if command.has_subcommands() {
        let verbs = command.get_subcommands().filter(|verb| !verb.is_hide_set());
        let about = |verb: &Command| verb.get_about().map(ToString::to_string).unwrap_or_default();
        return Completion::Words(verbs.map(|verb| (verb.get_name().to_owned(), about(verb))).collect());
    }
    command
        .get_positionals()
        .nth(values.len())
        .map_or_else(|| Completion::Words(Vec::new()), |arg| value_completion(arg, &values))
}

/// Finds the flag named by `word`. `None` if the word includes its value, as in `--flag=value`.
fn find_flag<'a>(root: &'a Command, command: &'a Command, word: &str) -> Option<&'a Arg> {
    let mut arguments = command.get_arguments().chain(root.get_arguments());
    arguments.find(|arg| match word.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg
            .get_short()
            .is_some_and(|short| word.strip_prefix('-') == Some(short.to_string().as_str())),
    })
}

fn takes_value(arg: &Arg) -> bool {
    arg.get_action().takes_values()
}

fn value_completion(arg: &Arg, values: &[String]) -> Completion {
    let possible = arg.get_possible_values();
    if !possible.is_empty() {
        let what = |value: &clap::builder::PossibleValue| value.get_help().map(ToString::to_string).unwrap_or_default();
        return Completion::Words(
            possible
                .iter()
                .map(|value| (value.get_name().to_owned(), what(value)))
                .collect(),
        );
    }
    match (arg.get_id().as_str(), values.first()) {
        ("group", _) => Completion::Group,
        ("site" | "expect" | "primary", Some(group)) => Completion::Site(group.clone()),
        (id, _) if id == "kubeconfig" || id.ends_with("file") => Completion::File,
        _ => Completion::Words(Vec::new()),
    }
}

fn help(arg: &Arg) -> String {
    arg.get_help().map(ToString::to_string).unwrap_or_default()
}

/// Extracts the cluster and namespace options from the typed words.
fn cluster(before: &[String]) -> Cluster {
    let value = |long: &str, short: Option<&str>| {
        let mut words = before.iter();
        while let Some(word) = words.next() {
            if word == long || Some(word.as_str()) == short {
                return words.next().cloned();
            }
            if let Some(value) = word.strip_prefix(long).and_then(|rest| rest.strip_prefix('=')) {
                return Some(value.to_owned());
            }
        }
        None
    };
    Cluster {
        kubeconfig: value("--kubeconfig", None).map(Into::into),
        context: value("--context", None),
        namespace: value("--namespace", Some("-n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completion_after(words: &str) -> Completion {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        let (unfinished, before) = words.split_last().unwrap();
        expected_completion(&Arguments::command(), before, unfinished)
    }

    fn candidate_names(wanted: Completion) -> Vec<String> {
        let Completion::Words(words) = wanted else {
            panic!("{wanted:?}");
        };
        words.into_iter().map(|(word, _)| word).collect()
    }

    /// Each position completes to its valid values: subcommands, groups, the typed group's sites, flags and flag
    /// values.
    #[test]
    fn each_place_gets_its_words() {
        assert!(candidate_names(completion_after("")).contains(&"promote".to_owned()));
        assert_eq!(completion_after("promote "), Completion::Group);
        assert_eq!(
            completion_after("-n shop promote orders p"),
            Completion::Site("orders".to_owned())
        );
        assert_eq!(
            completion_after("promote orders pdx --expect "),
            Completion::Site("orders".to_owned())
        );
        assert!(candidate_names(completion_after("promote orders pdx --w")).contains(&"--wait".to_owned()));
        assert!(candidate_names(completion_after("promote orders pdx --w")).contains(&"--namespace".to_owned()));
        assert_eq!(
            candidate_names(completion_after("status --output ")),
            ["table", "wide", "json", "yaml"]
        );
        assert_eq!(completion_after("--kubeconfig "), Completion::File);
        assert_eq!(
            candidate_names(completion_after("promote orders pdx ")),
            Vec::<String>::new()
        );
    }

    /// Only the executable name or the first argument triggers completion.
    #[test]
    fn completion_is_asked_for() {
        let asked = |line: &str| words_to_complete(line.split(' ').map(OsString::from));
        let expected = Some(vec!["status".to_owned(), String::new()]);
        assert_eq!(asked("/usr/bin/kubectl_complete-bloodraven status "), expected);
        assert_eq!(asked("kubectl-bloodraven __complete status "), expected);
        assert_eq!(asked("kubectl-bloodraven status"), None);
    }

    /// Groups are listed from the cluster and namespace on the typed line.
    #[test]
    fn the_typed_cluster_is_asked() {
        let words = ["--context=west", "-n", "shop", "promote"].map(str::to_owned);
        let cluster = cluster(&words);
        assert_eq!(
            (cluster.context.as_deref(), cluster.namespace.as_deref()),
            (Some("west"), Some("shop"))
        );
    }
}
