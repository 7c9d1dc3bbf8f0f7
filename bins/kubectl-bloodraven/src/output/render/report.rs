//! Text that keeps its structure, so that the terminal and the console can each lay it out.

use std::fmt;

use serde::Serialize;

use super::columns::fields;

/// A sequence of sentences and labelled values.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report(Vec<Part>);

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Part {
    /// Includes its line breaks.
    Text(String),
    Fields {
        #[serde(skip)]
        indent: usize,
        rows: Vec<(&'static str, String)>,
    },
}

impl Report {
    /// A state with its cause and the next step.
    pub(super) fn block(state: &str, why: &str, detail: Option<&str>, next: &str) -> Self {
        let mut rows = vec![("State", state.to_owned()), ("Why", why.to_owned())];
        rows.extend(detail.map(|detail| ("Detail", detail.to_owned())));
        rows.push(("Next", next.to_owned()));
        Self(vec![Part::Fields { indent: 0, rows }])
    }

    pub(super) fn with_blank_line(mut self) -> Self {
        self.push_str("\n");
        self
    }

    pub(super) fn push_str(&mut self, text: &str) {
        self.0.push(Part::Text(text.to_owned()));
    }

    pub(super) fn push_fields(&mut self, indent: usize, rows: impl IntoIterator<Item = (&'static str, String)>) {
        let rows = rows.into_iter().collect();
        self.0.push(Part::Fields { indent, rows });
    }

    pub(super) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Removes the blank lines at the end.
    pub(super) fn trim_end(&mut self) {
        while matches!(self.0.last(), Some(Part::Text(text)) if text.trim().is_empty()) {
            self.0.pop();
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|part| match part {
            Part::Text(text) => f.write_str(text),
            Part::Fields { indent, rows } => f.write_str(&fields(*indent, rows.clone())),
        })
    }
}
