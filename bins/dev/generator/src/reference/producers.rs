//! Checks that every documented enum value is produced by a deployed binary.
//!
//! A variant counts as produced if it appears in an expression in a deployed crate. Patterns, comparisons, comments and
//! strings do not count. Like the rest of the generator, this scans brackets and arrows rather than parsing Rust.

use anyhow::{Context as _, bail};
use bloodraven_types::enums::{EmergencyWaitReason, Outcome, Reason, WaitReason, Warning};

use bloodraven_tasks::Workspace;

use super::scan::Crate;

/// Crates that define, transport or explain every value without producing any.
const NON_PRODUCERS: [&str; 3] = ["libs/types", "libs/messages", "bins/kubectl-bloodraven"];

/// Values that are no longer or not yet produced, each with the reason that it stays documented.
const KEPT: &[(&str, &str)] = &[
    (
        "EmergencyWaitReason::PromotionUnconfirmed",
        "a stored record of an earlier release may have it",
    ),
    (
        "WaitReason::StatusUnsettled",
        "reserved: status readers must support it before anything writes it",
    ),
];

/// The test that produces every pair of outcome and reason from its cause. `FACTS` has the facts that it uses.
const PAIRS: &str = "libs/failover/tests/machine/pairs.rs";
const FACTS: &str = "libs/failover/tests/machine/kit/facts.rs";

/// Fails on a pair of outcome and reason that depends on a fact which no controller reports. No user could see that
/// pair.
pub(super) fn check_pairs(workspace: &Workspace, crates: &[Crate]) -> anyhow::Result<()> {
    let read = |file: &str| std::fs::read_to_string(workspace.path(file)).with_context(|| format!("reading {file}"));
    let unsaid = unreported_causes(&read(PAIRS)?, &read(FACTS)?, &producer_expressions(crates))?;
    if !unsaid.is_empty() {
        bail!(
            "{PAIRS} ends runs with {unsaid:?}, which no deployed binary reports: report the fact, or remove the pair from Reason::outcomes"
        );
    }
    Ok(())
}

/// The facts that `pairs` builds with the helpers in `facts`, but that no deployed code produces.
fn unreported_causes(pairs: &str, facts: &str, code: &[String]) -> anyhow::Result<Vec<String>> {
    let mut unsaid = Vec::new();
    for call in pairs.split("facts::").skip(1) {
        let Some((name, _)) = call.split_once(|c| !is_name(c)).filter(|(name, _)| !name.is_empty()) else {
            continue;
        };
        // A helper that delegates to another is defined before it, so the next `Fact::` is the right one.
        let body = facts.split_once(&format!("fn {name}("));
        let told = body.and_then(|(_, body)| body.split_once(" Fact::")?.1.split_once('('));
        let Some((fact, _)) = told else {
            bail!("{FACTS} has no function {name} that builds a fact");
        };
        let fact = format!("Fact::{fact}");
        if !code.iter().any(|file| is_produced(file, &fact)) && !unsaid.contains(&fact) {
            unsaid.push(fact);
        }
    }
    Ok(unsaid)
}

/// The expressions of the crates that can produce a value.
fn producer_expressions(crates: &[Crate]) -> Vec<String> {
    let deployed = crates
        .iter()
        .filter(|one| !NON_PRODUCERS.contains(&one.folder.as_str()));
    deployed.flat_map(Crate::files).map(|file| expressions(file)).collect()
}

/// Fails on a documented value that no binary produces.
pub(super) fn check(crates: &[Crate]) -> anyhow::Result<()> {
    let mut words = facts(crates)?;
    macro_rules! vocabulary {
        ($type:ident) => {
            words.extend(
                <$type>::ALL
                    .iter()
                    .map(|word| format!(concat!(stringify!($type), "::{}"), word)),
            );
        };
    }
    vocabulary!(WaitReason);
    vocabulary!(EmergencyWaitReason);
    vocabulary!(Warning);
    vocabulary!(Reason);
    vocabulary!(Outcome);
    let code = producer_expressions(crates);
    let kept = |word: &str| KEPT.iter().any(|(kept, _)| *kept == word);
    let said = |word: &str| code.iter().any(|file| is_produced(file, word));
    let unsaid: Vec<&String> = words.iter().filter(|word| !kept(word) && !said(word)).collect();
    let spoken: Vec<&str> = KEPT.iter().map(|(word, _)| *word).filter(|word| said(word)).collect();
    if !unsaid.is_empty() || !spoken.is_empty() {
        bail!(
            "no deployed binary produces {unsaid:#?}: produce or remove them; KEPT in bins/dev/generator/src/reference/producers.rs \
             lists {spoken:#?}, which are produced"
        );
    }
    Ok(())
}

/// The variant names of `Fact`, read from the source because that enum has no `ALL` list.
fn facts(crates: &[Crate]) -> anyhow::Result<Vec<String>> {
    let files = crates.iter().flat_map(Crate::files);
    let body = files
        .filter_map(|file| file.split_once("pub enum Fact {")?.1.split_once("\n}"))
        .map(|(body, _)| body)
        .next();
    let Some(body) = body else {
        bail!("libs/types no longer defines enum Fact");
    };
    let variants = body.lines().filter_map(|line| line.trim().split_once('('));
    let names = variants.filter(|(name, _)| name.chars().all(|c| c.is_ascii_alphanumeric()));
    Ok(names.map(|(name, _)| format!("Fact::{name}")).collect())
}

/// Whether `word` appears outside a comparison in `code`, which must be the output of [`expressions`].
pub(super) fn is_produced(code: &str, word: &str) -> bool {
    code.match_indices(word).any(|(place, _)| {
        let before = code.get(..place).unwrap_or_default();
        let after = code.get(place + word.len()..).unwrap_or_default();
        let whole = !after.starts_with(is_name) && !before.ends_with(is_name);
        let before = before.trim_end_matches(|c: char| c == '&' || c == '(' || c.is_whitespace());
        let before = before.strip_suffix("Some").unwrap_or(before).trim_end();
        let compared = before.ends_with("==") || before.ends_with("!=") || before.ends_with("contains");
        whole && !compared
    })
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The code without comments, string literals and patterns.
pub(super) fn expressions(code: &str) -> String {
    let mut code: Vec<char> = plain(code);
    let at = |code: &[char], place: usize| code.get(place).copied().unwrap_or(' ');
    let arrows: Vec<usize> = (0..code.len())
        .filter(|place| at(&code, *place) == '=' && at(&code, place + 1) == '>')
        .collect();
    for arrow in arrows {
        let start = arm(&code, arrow);
        blank(&mut code, start, arrow);
    }
    let text: String = code.iter().collect();
    without_matches(&text)
}

/// The start of the pattern before an arrow: after the previous arm or the opening bracket.
fn arm(code: &[char], arrow: usize) -> usize {
    let mut depth = 0_usize;
    // The next non-blank character. A closing brace that belongs to the pattern is followed by pattern punctuation.
    let mut next = '=';
    for place in (0..arrow).rev() {
        let sign = code.get(place).copied().unwrap_or(' ');
        match sign {
            '}' if depth == 0 && !matches!(next, '=' | '|' | ')' | ',') => return place + 1,
            ')' | ']' | '}' => depth += 1,
            '(' | '[' | '{' if depth == 0 => return place + 1,
            '(' | '[' | '{' => depth -= 1,
            ',' | ';' if depth == 0 => return place + 1,
            _ => {}
        }
        if !sign.is_whitespace() {
            next = sign;
        }
    }
    0
}

/// Removes `matches!` calls and the patterns of `let`.
fn without_matches(code: &str) -> String {
    let mut left = String::new();
    let mut rest = code;
    while let Some(place) = [rest.find("matches!("), rest.find("let ")].into_iter().flatten().min() {
        let (before, found) = rest.split_at(place);
        left.push_str(before);
        let end = if found.starts_with("let ") {
            // The value may begin on the next line.
            let given = [found.find(" = "), found.find(" =\n")].into_iter().flatten().min();
            given.or_else(|| found.find(';'))
        } else {
            closing(found)
        };
        rest = found.get(end.unwrap_or(found.len()).max(1)..).unwrap_or_default();
    }
    left.push_str(rest);
    left
}

/// The position at which the first bracket in the text is closed.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (place, sign) in text.char_indices() {
        match sign {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => {
                depth = depth.saturating_sub(1);
                if depth == 0 {
                    return Some(place);
                }
            }
            _ => {}
        }
    }
    None
}

/// The code with comments and literals blanked out.
fn plain(code: &str) -> Vec<char> {
    let mut signs: Vec<char> = code.chars().collect();
    let mut place = 0;
    while place < signs.len() {
        let two = (signs.get(place).copied(), signs.get(place + 1).copied());
        let end = match two {
            (Some('/'), Some('/')) => until(&signs, place + 2, '\n'),
            (Some('"'), _) => until(&signs, place + 1, '"') + 1,
            // A character literal, not a lifetime.
            (Some('\''), Some('\\')) => until(&signs, place + 3, '\'') + 1,
            (Some('\''), Some(_)) if signs.get(place + 2) == Some(&'\'') => place + 3,
            (Some(_) | None, _) => {
                place += 1;
                continue;
            }
        };
        blank(&mut signs, place, end);
        place = end;
    }
    signs
}

/// The position of the next unescaped `end` character.
fn until(signs: &[char], from: usize, end: char) -> usize {
    let mut escaped = false;
    for (place, sign) in signs.iter().enumerate().skip(from) {
        if *sign == end && !escaped {
            return place;
        }
        escaped = *sign == '\\' && !escaped;
    }
    signs.len()
}

fn blank(signs: &mut [char], start: usize, end: usize) {
    let part = signs.iter_mut().take(end).skip(start);
    part.for_each(|sign| *sign = ' ');
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A constructed value counts. A value in a pattern, comparison, string or comment does not.
    #[test]
    fn only_expressions_count() {
        let cases = [
            ("fn f() -> Reason { Reason::Late }", true),
            ("failed(Reason::Late, detail)", true),
            ("match cause { Cause::Slow => Reason::Late, }", true),
            (
                "match cause { Cause::Slow { .. } if odd(1) => { Some(Reason::Late) } }",
                true,
            ),
            ("let reason = Reason::Late;", true),
            ("let all: Vec<_> =\n    told(); Reason::Late", true),
            ("match reason { Reason::Late => 1, }", false),
            (
                "match fact { Fact::A { .. } => { 1 } Told(Reason::Late | Reason::Odd) => 2 }",
                false,
            ),
            ("match told { (_, Some(Reason::Late)) if sure() => 2 }", false),
            ("matches!(reason, Reason::Late | Reason::Odd)", false),
            ("if let Some(Reason::Late) = told { go() }", false),
            ("let Reason::Late = told else { return };", false),
            ("reason == Reason::Late", false),
            ("reason != Some(Reason::Late)", false),
            ("warnings.contains(&Reason::Late)", false),
            ("Reason::LateAgain", false),
            ("// Reason::Late\n\"Reason::Late\"; '\"'; 'a", false),
        ];
        for (code, expected) in cases {
            assert_eq!(
                is_produced(&expressions(code), "Reason::Late"),
                expected,
                "{code}: {}",
                expressions(code)
            );
        }
    }

    /// If a run ending depends on a fact that no controller reports, the error names that fact.
    #[test]
    fn ends_by_unsaid_facts_are_named() {
        let facts = "pub(crate) fn granted() -> Fact { granted_at(None) }\nfn granted_at() -> Fact {\n    Fact::Granted(grant)\n}\n\
                     pub(crate) fn refused(reason: Reason) -> Fact {\n    Fact::Refused(Refused { reason })\n}";
        let code = [expressions("fn f() { tell(Fact::Granted(grant)) }")];
        let of = |pairs| unreported_causes(pairs, facts, &code).unwrap();
        assert_eq!(
            of("use kit::{facts, site}; world.tell(facts::granted());"),
            Vec::<String>::new()
        );
        assert_eq!(
            of("told(facts::refused(Reason::AuthorityChanged)); facts::refused(x)"),
            ["Fact::Refused"]
        );
        assert!(unreported_causes("facts::other()", facts, &code).is_err());
    }

    /// The error names values that are never produced, and values that are produced but listed in `KEPT`.
    #[test]
    fn unsaid_words_are_named() {
        let of = |code: &str| {
            Crate::of(
                "libs/failover",
                &format!("pub enum Fact {{\n    Refused(Refused),\n    Told(Told),\n}}\n{code}"),
            )
        };
        let error = check(&[of("")]).unwrap_err().to_string();
        assert!(
            error.contains("Fact::Told") && error.contains("Reason::TargetLost"),
            "{error}"
        );
        assert!(!error.contains("WaitReason::StatusUnsettled"), "{error}");
        let error = check(&[of("Waiting { reason: WaitReason::StatusUnsettled, detail }")])
            .unwrap_err()
            .to_string();
        assert!(error.contains("WaitReason::StatusUnsettled"), "{error}");
    }
}
