//! Configuration problems. All are reported together, each with its key, value, origin and fix.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use bloodraven_types::names;

use super::duration;

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// No source set it.
    Default,
    /// The configuration file.
    File(PathBuf),
    /// An environment variable.
    Variable(String),
    /// A command-line flag.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

/// One configuration problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The key, dotted; empty when the whole source could not be read.
    pub key: String,
    /// The value, if any, with secrets redacted.
    pub value: Option<String>,
    /// Which source set it.
    pub origin: Origin,
    /// The problem, phrased to follow the key.
    pub message: String,
    /// How to fix the problem.
    pub fix: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.key.is_empty() {
            write!(f, "{}", self.key)?;
        }
        if let Some(value) = &self.value {
            write!(f, " = {value}")?;
        }
        let separator = if self.key.is_empty() { "" } else { " " };
        write!(
            f,
            "{separator}({})\n    {}\n    fix: {}",
            self.origin, self.message, self.fix
        )
    }
}

/// Every problem of one configuration, in the order of the keys.
#[derive(Debug, thiserror::Error)]
pub struct ConfigErrors {
    /// Never empty.
    pub problems: Vec<Problem>,
    /// The part of the configuration that could be read, formatted as TOML.
    pub effective: Option<String>,
}

impl ConfigErrors {
    /// A source that cannot be read at all.
    pub(super) fn of_source(origin: Origin, message: String, fix: &str) -> Self {
        let problem = Problem {
            key: String::new(),
            value: None,
            origin,
            message,
            fix: fix.to_owned(),
        };
        Self {
            problems: vec![problem],
            effective: None,
        }
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.problems.len();
        writeln!(
            f,
            "{count} {} in the configuration",
            if count == 1 { "problem" } else { "problems" }
        )?;
        for problem in &self.problems {
            write!(f, "\n  {problem}\n")?;
        }
        Ok(())
    }
}

/// Collects the findings of `derive` and `validate`. The loader adds each value and origin.
#[derive(Debug, Default)]
pub struct Problems {
    pub(super) findings: Vec<Finding>,
}

/// A problem before its value and origin are known.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) key: String,
    pub(super) message: String,
    pub(super) fix: String,
}

impl Problems {
    /// Records a problem with the value at the dotted, kebab-case `key`.
    pub fn add(&mut self, key: &str, message: impl Into<String>, fix: impl Into<String>) {
        self.findings.push(Finding {
            key: key.to_owned(),
            message: message.into(),
            fix: fix.into(),
        });
    }

    /// Records a missing value unless `present` is true.
    pub fn require(&mut self, key: &str, present: bool) {
        if !present {
            let variable = super::variable_name(key);
            self.add(
                key,
                "is required but not set",
                format!("set it in the file or as {variable}"),
            );
        }
    }

    /// Records a problem if the duration is out of range.
    pub fn check_duration_range(&mut self, key: &str, value: Duration, shortest: Duration, longest: Duration) {
        if value < shortest || value > longest {
            let [from, to] = [duration::format(shortest), duration::format(longest)];
            self.add(key, "is out of bounds", format!("choose between {from} and {to}"));
        }
    }

    /// Records a problem if `value` is not a valid namespace name, since nothing would ever be found there. `otherwise`
    /// is the suggested fix.
    pub fn check_namespace(&mut self, key: &str, value: Option<&str>, otherwise: &str) {
        match value {
            None => {}
            Some("") => self.add(key, "is empty", otherwise),
            Some(name) => {
                if let Some(problem) = names::namespace_problem(name) {
                    self.add(key, problem, otherwise);
                }
            }
        }
    }
}
