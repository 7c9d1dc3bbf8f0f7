//! The ways in which a group would differ from its source. Each stops a seed, unless the administrator accepts it by name.

use std::collections::BTreeSet;

use anyhow::ensure;
use bloodraven_types::command_line::quote;

/// One of them.
#[derive(Clone, Debug)]
pub(crate) struct Difference {
    /// The value for `--accept-difference`.
    pub(crate) name: String,
    pub(crate) problem: String,
}

impl Difference {
    pub(crate) fn new(name: impl Into<String>, problem: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            problem: problem.into(),
        }
    }
}

/// The names that were accepted.
#[derive(Clone, Debug)]
pub(crate) struct Accepted(pub(crate) Vec<String>);

impl Accepted {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|accepted| accepted == name)
    }

    /// Warns of the accepted differences, and fails with all others.
    pub(crate) fn require(&self, differences: impl IntoIterator<Item = Difference>) -> anyhow::Result<()> {
        let (accepted, refused): (Vec<_>, Vec<_>) = differences.into_iter().partition(|one| self.has(&one.name));
        let problems = Vec::from_iter(refused.iter().map(|one| one.problem.as_str()));
        ensure!(
            refused.is_empty(),
            "{}\nTo go on regardless, pass {}",
            problems.join("\n"),
            flags(refused.iter().map(|one| one.name.as_str()))
        );
        for difference in accepted {
            eprintln!("warning: {}", difference.problem);
        }
        Ok(())
    }
}

/// The arguments that accept these names.
pub(crate) fn flags<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let flag = |name| format!("--accept-difference={}", quote(name));
    Vec::from_iter(BTreeSet::from_iter(names).into_iter().map(flag)).join(" ")
}
