//! The files of a replica's relay log. Each connection of the receiver begins a new one.

/// How far the applier may go, and what it has ahead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RelayLogFiles {
    /// The name of the files, without the extension.
    pub base_name: String,
    /// The number of the file before which the applier stops, as set with `START REPLICA UNTIL`.
    pub limit: Option<u64>,
    /// Consecutive files, from the one that the applier is in. Empty while the applier runs.
    pub files: Vec<RelayLogFile>,
    /// Whether more files may follow them.
    pub is_cut_short: bool,
}

impl RelayLogFiles {
    /// The `RELAY_LOG_POS` of a limit. No event begins there, which tells a limit from an administrator's `UNTIL` condition.
    pub const LIMIT_POSITION: u64 = 5;

    /// Whether these values of `Until_Condition` and `Until_Log_Pos` are those of a limit.
    pub fn is_limit(condition: &str, position: &str) -> bool {
        condition == "Relay" && position.parse() == Ok(Self::LIMIT_POSITION)
    }

    /// The name of the file with this number.
    pub fn name(&self, number: u64) -> String {
        format!("{}.{number:06}", self.base_name)
    }

    /// Splits the name of a file into its base name and its number.
    pub fn parse_name(name: &str) -> Option<(&str, u64)> {
        let (base_name, number) = name.rsplit_once('.')?;
        Some((base_name, number.parse().ok()?))
    }
}

/// The header of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayLogFile {
    /// The extension of its name.
    pub number: u64,
    /// The transactions that were received before it.
    pub previous_gtids: String,
}

impl RelayLogFile {
    /// Creates a header.
    pub const fn new(number: u64, previous_gtids: String) -> Self {
        Self { number, previous_gtids }
    }
}
