//! Checks that every documented enum value is produced by a deployed binary.
//!
//! A variant counts as produced if it appears in an expression in a deployed crate. Patterns, comparisons, comments and
//! strings do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::bail;
use bloodraven_messages::v1::FACTS;
use bloodraven_tasks::Workspace;
use bloodraven_types::enums::{EmergencyWaitReason, Outcome, Reason, WaitReason, Warning};

use super::source::Source;

/// Crates that define, transport or explain every value without producing any.
const NON_PRODUCERS: [&str; 3] = ["libs/core/types", "libs/formats/messages", "bins/kubectl-bloodraven"];

/// Values that are no longer or not yet produced, each with the reason that it stays documented.
const UNPRODUCED_VALUES: &[(&str, &str)] = &[
    (
        "EmergencyWaitReason::PromotionUnconfirmed",
        "a stored record of an earlier release may have it",
    ),
    (
        "WaitReason::StatusUnsettled",
        "reserved: status readers must support it before anything writes it",
    ),
];

/// The test that produces every pair of outcome and reason from its cause. `FACT_BUILDERS` has the facts that it uses.
const PAIRS: &str = "libs/testing/core-tests/tests/machine/pairs.rs";
const FACT_BUILDERS: &str = "libs/testing/core-tests/tests/machine/kit/facts.rs";

/// Fails on a pair of outcome and reason that depends on a fact which no controller reports. No user could see that
/// pair.
pub(super) fn check_pairs(workspace: &Workspace, sources: &[Source]) -> anyhow::Result<()> {
    let pairs = Source::read(workspace, Path::new(PAIRS))?;
    let builders = Source::read(workspace, Path::new(FACT_BUILDERS))?;
    let unreported = unreported_causes(&pairs, &builders, &produced_values(sources))?;
    if !unreported.is_empty() {
        bail!(
            "{PAIRS} ends runs with {unreported:?}, which no deployed binary reports: report the fact, or remove the pair from Reason::outcomes"
        );
    }
    Ok(())
}

/// The facts that `pairs` builds with the functions in `builders`, but that no deployed code produces.
fn unreported_causes<'a>(
    pairs: &Source,
    builders: &'a Source,
    produced: &BTreeSet<&str>,
) -> anyhow::Result<BTreeSet<&'a str>> {
    let mut unreported = BTreeSet::new();
    for name in pairs.values.iter().filter_map(|value| value.strip_prefix("facts::")) {
        let facts = find_built_facts(name, &builders.functions, &mut BTreeSet::new());
        if facts.is_empty() {
            bail!("{FACT_BUILDERS} has no function {name} that builds a fact");
        }
        unreported.extend(facts.into_iter().filter(|fact| !produced.contains(fact)));
    }
    Ok(unreported)
}

/// The facts that a function builds, itself or through the other functions of its file.
fn find_built_facts<'a>(
    function: &str,
    functions: &'a BTreeMap<String, BTreeSet<String>>,
    visited: &mut BTreeSet<&'a str>,
) -> Vec<&'a str> {
    let mut facts = Vec::new();
    for value in functions.get(function).into_iter().flatten() {
        if value.starts_with("Fact::") {
            facts.push(value.as_str());
        } else if visited.insert(value) {
            facts.extend(find_built_facts(value, functions, visited));
        }
    }
    facts
}

/// The values in the expressions of the crates that can produce one.
fn produced_values(sources: &[Source]) -> BTreeSet<&str> {
    let producers = sources
        .iter()
        .filter(|source| !NON_PRODUCERS.iter().any(|dir| source.path.starts_with(dir)));
    producers
        .flat_map(|source| &source.values)
        .map(String::as_str)
        .collect()
}

/// Fails on a documented value that no binary produces.
pub(super) fn check(sources: &[Source]) -> anyhow::Result<()> {
    let mut documented = FACTS.map(fact_variant).to_vec();
    macro_rules! vocabulary {
        ($type:ident) => {
            documented.extend(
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
    let produced = produced_values(sources);
    let kept: BTreeSet<&str> = UNPRODUCED_VALUES.iter().map(|(value, _)| *value).collect();
    documented.retain(|value| !kept.contains(value.as_str()) && !produced.contains(value.as_str()));
    let outdated: Vec<_> = kept.intersection(&produced).collect();
    if !outdated.is_empty() {
        bail!(
            "{outdated:#?} are produced: remove them from UNPRODUCED_VALUES in bins/dev/generator/src/reference/producers.rs"
        );
    }
    if !documented.is_empty() {
        bail!("no deployed binary produces {documented:#?}: produce or remove them");
    }
    Ok(())
}

/// Converts a fact's wire name, such as `cache-synced`, to the path of its variant.
pub(super) fn fact_variant(name: &str) -> String {
    format!("Fact::{}", crate::components::to_pascal_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a run ending depends on a fact that no controller reports, the error names that fact.
    #[test]
    fn unreported_facts_are_named() {
        let builders = Source::of(
            "fn granted() -> Fact { granted_at(None) }
            fn refused(reason: Reason) -> Fact { Fact::Refused(Refused { reason }) }
            fn granted_at() -> Fact { let granted = grant(); Fact::Granted(granted) }",
        );
        let produced = BTreeSet::from(["Fact::Granted"]);
        let find = |body| unreported_causes(&Source::of(&format!("fn f() {{ {body} }}")), &builders, &produced);
        assert_eq!(find("world.tell(facts::granted());").unwrap(), BTreeSet::new());
        assert_eq!(
            find("assert!(ends(facts::refused(reason)));").unwrap(),
            BTreeSet::from(["Fact::Refused"])
        );
        assert!(find("facts::other()").is_err());
    }

    /// The error names the values that are never produced, except those in `UNPRODUCED_VALUES`.
    #[test]
    fn values_that_are_never_produced_are_named() {
        let error = check(&[Source::of("fn f() { Fact::Fenced(x); }")]).unwrap_err();
        let named = |value: &str| error.to_string().contains(&format!("{value:?}"));
        assert!(named("Fact::CacheSynced") && named("Reason::TargetLost"), "{error}");
        assert!(
            !named("Fact::Fenced") && !named("WaitReason::StatusUnsettled"),
            "{error}"
        );
    }

    /// The error names a value in `UNPRODUCED_VALUES` that is produced.
    #[test]
    fn outdated_exceptions_are_named() {
        let error = check(&[Source::of("fn f() { WaitReason::StatusUnsettled; }")]).unwrap_err();
        assert!(error.to_string().contains("WaitReason::StatusUnsettled"), "{error}");
    }
}
