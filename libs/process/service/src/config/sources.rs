//! Reads the file, the environment and the flags into one list of [`Setting`]s, lowest precedence first.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use figment::providers::{Format, Toml};
use figment::value::{Dict, Tag, Value};

use super::VARIABLE_PREFIX;
use super::problems::{ConfigErrors, Origin};

/// Names the configuration file when no flag does.
const CONFIG_FILE_VARIABLE: &str = "BLOODRAVEN_CONFIG";

/// One key that a source sets.
#[derive(Clone, Debug)]
pub struct Setting {
    pub(super) key: String,
    pub(super) origin: Origin,
    /// Possible interpretations of the value, most likely first. Text from the environment or a flag may be a string, a
    /// number or a list, and only the field's type decides which.
    pub(super) interpretations: Vec<Value>,
}

impl Setting {
    /// A key set by the flag `flag`, as text.
    pub fn from_flag(flag: &str, key: &str, text: &str) -> Self {
        Self {
            key: key.to_owned(),
            origin: Origin::Flag(flag.to_owned()),
            interpretations: interpret_text(text),
        }
    }

    /// A list set by repeating the flag `flag`.
    pub fn list_from_flag(flag: &str, key: &str, items: &[String]) -> Self {
        let items = items.iter().map(|item| Value::from(item.as_str())).collect();
        let readings = vec![Value::Array(Tag::Default, items)];
        Self {
            key: key.to_owned(),
            origin: Origin::Flag(flag.to_owned()),
            interpretations: readings,
        }
    }
}

/// All sources of settings. They are held as values so that tests do not depend on the process environment.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The file named by `--config`.
    pub file: Option<PathBuf>,
    /// The environment variables of the process.
    pub variables: Vec<(String, String)>,
    /// The settings from command-line flags.
    pub flags: Vec<Setting>,
}

impl Sources {
    /// This process's environment, with no file and no flags. Variables that are not valid Unicode are skipped.
    pub fn from_process() -> Self {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        Self {
            variables,
            ..Self::default()
        }
    }

    /// The value of an environment variable.
    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.variables
            .iter()
            .find(|(found, _)| found == name)
            .map(|(_, value)| value.as_str())
    }

    /// All settings, lowest precedence first. Fails if the file cannot be read.
    pub(super) fn settings(&self, known: &Dict) -> Result<Vec<Setting>, ConfigErrors> {
        let named = self
            .variable(CONFIG_FILE_VARIABLE)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from);
        let mut settings = match self.file.clone().or(named) {
            Some(path) => from_file(&path, known)?,
            None => Vec::new(),
        };
        let mut variables: Vec<_> = self
            .variables
            .iter()
            .filter(|(name, _)| name != CONFIG_FILE_VARIABLE)
            .collect();
        variables.sort();
        settings.extend(variables.into_iter().filter_map(|(name, value)| {
            let rest = name.strip_prefix(VARIABLE_PREFIX)?;
            let key = rest.to_lowercase().replace("__", ".").replace('_', "-");
            Some(Setting {
                key,
                origin: Origin::Variable(name.clone()),
                interpretations: interpret_text(value),
            })
        }));
        settings.extend(self.flags.iter().cloned());
        Ok(settings)
    }
}

/// Reads the file into one setting per value, descending only into sections that exist in `known`.
fn from_file(path: &Path, known: &Dict) -> Result<Vec<Setting>, ConfigErrors> {
    let origin = Origin::File(path.to_owned());
    let problem = |message: String, fix: &str| ConfigErrors::of_source(origin.clone(), message, fix);
    let text = std::fs::read_to_string(path).map_err(|error| {
        if error.kind() == ErrorKind::InvalidData {
            return problem("the file is not UTF-8 text".to_owned(), "save it as UTF-8");
        }
        problem(
            format!("cannot read the file: {error}"),
            "correct the path given by --config or BLOODRAVEN_CONFIG",
        )
    })?;
    // ASCII text encoded as UTF-16 without a byte order mark is also valid UTF-8.
    if text.contains('\0') {
        return Err(problem("the file is UTF-16 text".to_owned(), "save it as UTF-8"));
    }
    let dict: Dict = Toml::from_str(&text).map_err(|error| {
        problem(
            error.to_string().trim_end().replace('\n', "\n    "),
            "correct the TOML syntax",
        )
    })?;
    let mut settings = Vec::new();
    flatten("", &dict, known, &origin, &mut settings);
    Ok(settings)
}

fn flatten(prefix: &str, dict: &Dict, known: &Dict, origin: &Origin, settings: &mut Vec<Setting>) {
    for (name, value) in dict {
        let key = if prefix.is_empty() {
            name.clone()
        } else {
            format!("{prefix}.{name}")
        };
        match (value, known.get(name)) {
            (Value::Dict(_, inner), Some(Value::Dict(_, known))) if !known.is_empty() => {
                flatten(&key, inner, known, origin, settings);
            }
            _ => settings.push(Setting {
                key,
                origin: origin.clone(),
                interpretations: vec![value.clone()],
            }),
        }
    }
}

/// The interpretations of `text`: as a string, as a TOML-like value, and as a comma-separated list.
fn interpret_text(text: &str) -> Vec<Value> {
    let mut readings = vec![Value::from(text)];
    // Parsing into a figment value cannot fail: it falls back to a string.
    if let Ok(parsed) = text.parse::<Value>()
        && parsed.as_str().is_none()
    {
        readings.push(parsed);
    }
    let items = text
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(Value::from)
        .collect();
    readings.push(Value::Array(Tag::Default, items));
    readings
}
