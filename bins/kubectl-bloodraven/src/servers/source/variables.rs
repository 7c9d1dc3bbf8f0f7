//! Compares the global variables of the source and a site. Every variable that both have counts, unless it is known to be harmless.

use std::collections::BTreeMap;

use super::ServerFacts;

/// The variables that an application cannot notice, other than in its speed. A `*` at either end matches any text.
const HARMLESS: &str = include_str!("harmless-variables.txt");
/// The defaults of the other ones in the chart's release of MySQL, each with its rule if that is not equality.
const DEFAULTS: &str = include_str!("default-variables.txt");

/// When a site's value is as good as the source's, and how it is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Equal,
    /// A limit, which may be higher.
    AtLeast,
    /// The same, where 0 means no limit.
    AtLeastOrZero,
    /// Equal, but mysqld has no option for it.
    WithoutOption,
}

/// A variable in which the site differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mismatch<'a> {
    pub(super) name: &'a str,
    pub(super) source: &'a str,
    pub(super) site: &'a str,
    pub(super) rule: Rule,
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Each line is `name=value`, and optionally a rule.
fn known() -> impl Iterator<Item = (&'static str, &'static str, Rule)> {
    entries(DEFAULTS).filter_map(|line| {
        let (name, rest) = line.split_once('=')?;
        let (value, rule) = match rest.split_once(' ') {
            Some((value, "limit")) => (value, Rule::AtLeast),
            Some((value, "limit-or-zero")) => (value, Rule::AtLeastOrZero),
            Some((value, "no-option")) => (value, Rule::WithoutOption),
            _ => (rest, Rule::Equal),
        };
        Some((name, value, rule))
    })
}

pub(super) fn defaults() -> BTreeMap<String, String> {
    known()
        .map(|(name, value, _)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn is_harmless(name: &str) -> bool {
    let matches = |pattern: &str| match (pattern.strip_suffix('*'), pattern.strip_prefix('*')) {
        (Some(prefix), _) => name.starts_with(prefix),
        (None, Some(suffix)) => name.ends_with(suffix),
        (None, None) => name == pattern,
    };
    entries(HARMLESS).flat_map(str::split_whitespace).any(matches)
}

pub(super) fn compare<'a>(source: &'a ServerFacts, site: &'a ServerFacts) -> Vec<Mismatch<'a>> {
    let mismatch = |(name, theirs): (&'a String, &'a String)| {
        let ours = site.variables.get(name).filter(|ours| *ours != theirs)?;
        let rule = known().find_map(|(known, _, rule)| (known == name).then_some(rule));
        let rule = rule.or_else(|| (!is_harmless(name)).then_some(Rule::Equal))?;
        let limit = |text: &str| match text.parse::<u64>() {
            Ok(0) if rule == Rule::AtLeastOrZero => Some(u64::MAX),
            parsed => parsed.ok(),
        };
        let is_enough = [Rule::AtLeast, Rule::AtLeastOrZero].contains(&rule) && limit(ours) >= limit(theirs);
        (!is_enough).then_some(Mismatch {
            name,
            source: theirs,
            site: ours,
            rule,
        })
    };
    source.variables.iter().filter_map(mismatch).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An unknown variable counts, a harmless one does not, and a limit only if the site's is lower.
    #[test]
    fn only_known_differences_are_ignored() {
        for (name, theirs, ours, differs) in [
            ("from_a_later_release", "1", "2", true),
            ("innodb_ft_min_token_size", "2", "3", true),
            ("log_bin_trust_function_creators", "ON", "OFF", true),
            ("innodb_buffer_pool_size", "1", "2", false),
            ("general_log_file", "a", "b", false),
            ("max_allowed_packet", "9", "10", false),
            ("max_allowed_packet", "10", "9", true),
            ("max_user_connections", "10", "0", false),
            ("max_user_connections", "0", "10", true),
        ] {
            let [source, site] = [theirs, ours].map(|value| ServerFacts {
                variables: [(name.to_owned(), value.to_owned())].into(),
                ..ServerFacts::default()
            });
            assert_eq!(!compare(&source, &site).is_empty(), differs, "{name}");
        }
    }
}
