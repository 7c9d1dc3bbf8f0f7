//! Reads the product's messages as an administrator would: finds the commands in them, and checks whether they name a cause.

use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;
use bloodraven_types::command_line::NAMESPACE_FLAG;

const PREFIX: &str = "kubectl bloodraven ";
/// Suggested commands that the soak test does not run: they change nothing, need a MySQL administrator's password, or
/// would confirm a data comparison that was never made.
const IGNORED_VERBS: [&str; 10] = [
    "status",
    "top",
    "errant",
    "verify",
    "explain",
    "doctor",
    "runs",
    "stability",
    "prepare",
    "accept-data",
];
const FLAGS_WITHOUT_VALUE: [&str; 4] = ["--accept-loss", "--cold", "--wait", "--dry-run"];

/// The names that a command can contain.
pub(super) struct Names<'a> {
    pub(super) group: &'a str,
    pub(super) sites: &'a [String],
    /// Replaces the placeholder `SITE`.
    pub(super) preferred_site: &'a str,
}

/// The arguments of each `kubectl bloodraven` command in `text` that changes the group, without duplicates.
pub(super) fn commands(text: &str, names: &Names<'_>) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for rest in text.lines().flat_map(|line| line.split(PREFIX).skip(1)) {
        if let Some(command) = parse(rest, names).filter(|command| !found.contains(command)) {
            found.push(command);
        }
    }
    found
}

/// Messages do not quote commands, so one ends at punctuation or at the first word that cannot be an argument.
fn parse(text: &str, names: &Names<'_>) -> Option<Vec<String>> {
    let mut arguments: Vec<String> = Vec::new();
    let mut expects_value = false;
    for raw in text.split_whitespace() {
        let word = raw.trim_end_matches(['.', ',', ';', ':', ')', '`', '"', '\'']);
        let word = match word {
            "SITE" => names.preferred_site,
            "GROUP" => names.group,
            word => word,
        };
        // Every command ends with its namespace, which the test's plugin is given anyway.
        if word == NAMESPACE_FLAG {
            break;
        }
        let is_flag = word.starts_with("--");
        let is_name = word == names.group || names.sites.iter().any(|site| site == word);
        if !(arguments.is_empty() || expects_value || is_flag || is_name) {
            break;
        }
        arguments.push(word.to_owned());
        expects_value = is_flag && !word.contains('=') && !FLAGS_WITHOUT_VALUE.contains(&word);
        if !raw.ends_with(|last: char| last.is_alphanumeric() || last == '-') {
            break;
        }
    }
    let [verb, group, ..] = arguments.as_slice() else {
        return None;
    };
    (group == names.group && !IGNORED_VERBS.contains(&verb.as_str())).then_some(arguments)
}

/// The arguments of the `kubectl` command that waives the floor, if `text` has it.
pub(super) fn waiver(text: &str, group: &str) -> Option<[String; 4]> {
    let annotation = format!("{WAIVE_MIN_WAIT_COUNT}=true");
    let arguments = ["annotate", "mysqlfailovergroup", group, &annotation].map(str::to_owned);
    text.contains(&format!("kubectl {}", arguments.join(" ")))
        .then_some(arguments)
}

/// Whether `text` has the site's name as a word of its own.
pub(super) fn mentions_site(text: &str, site: &str) -> bool {
    text.split(|letter: char| !letter.is_alphanumeric())
        .any(|word| word == site)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands_in(text: &str) -> Vec<String> {
        let names = Names {
            group: "orders",
            sites: &["iad".to_owned(), "pdx".to_owned()],
            preferred_site: "pdx",
        };
        commands(text, &names).iter().map(|command| command.join(" ")).collect()
    }

    /// A command ends where the sentence continues.
    #[test]
    fn commands_are_extracted_from_messages() {
        let text = "save them, then: kubectl bloodraven reclone orders iad --gtid-prefix 3e11-fa; iad is read-only\n\
                    run `kubectl bloodraven resume orders pdx` or kubectl bloodraven choose orders pdx --accept-loss to go on";
        let expected = [
            "reclone orders iad --gtid-prefix 3e11-fa",
            "resume orders pdx",
            "choose orders pdx --accept-loss",
        ];
        assert_eq!(commands_in(text), expected);
    }

    /// The placeholder for a site is filled in.
    #[test]
    fn placeholders_are_replaced() {
        assert_eq!(
            commands_in("next: kubectl bloodraven choose orders SITE --namespace shop"),
            ["choose orders pdx"]
        );
    }

    /// Read-only commands, and mentions of a command without its arguments, are not advice.
    #[test]
    fn hints_are_not_commands() {
        assert!(
            commands_in("see kubectl bloodraven explain orders; kubectl bloodraven cancel withdraws it").is_empty()
        );
    }

    /// A site's name inside another word does not name the site.
    #[test]
    fn sites_are_whole_words() {
        assert!(mentions_site("\"ord\" is unreachable", "ord"));
        assert!(!mentions_site("the record of orders", "ord"));
    }
}
