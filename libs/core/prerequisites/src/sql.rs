//! SQL statements with placeholders for passwords, so that code that prints a statement never holds a secret.

use bloodraven_types::sql::quoted;

use crate::role::Role;

/// The text that is printed instead of a password.
const PASSWORD_PLACEHOLDER: &str = "'<hidden>'";

/// One statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sql {
    parts: Vec<Part>,
    /// A shorter text to print instead of a long statement.
    summary: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Password(Role),
}

impl Sql {
    /// A statement without a password.
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            parts: vec![Part::Text(text.into())],
            summary: None,
        }
    }

    /// Sets the summary that is printed instead of the statement.
    #[must_use]
    pub(crate) fn with_display_text(self, summary: impl Into<String>) -> Self {
        Self {
            summary: Some(summary.into()),
            ..self
        }
    }

    /// Appends an account's password as a string literal.
    #[must_use]
    pub(crate) fn password(mut self, role: Role) -> Self {
        self.parts.push(Part::Password(role));
        self
    }

    /// Appends text.
    #[must_use]
    pub(crate) fn then(mut self, text: &str) -> Self {
        self.parts.push(Part::Text(text.to_owned()));
        self
    }

    /// The text to execute, or `None` if a password is unavailable.
    pub fn text(&self, password: impl Fn(Role) -> Option<String>) -> Option<String> {
        let text = |part: &Part| match part {
            Part::Text(text) => Some(text.clone()),
            Part::Password(role) => password(*role).map(|secret| quoted(&secret)),
        };
        self.parts.iter().map(text).collect()
    }

    /// The text to print, without passwords.
    pub fn display_text(&self) -> String {
        if let Some(summary) = &self.summary {
            return summary.clone();
        }
        let shown = |part: &Part| match part {
            Part::Text(text) => text.clone(),
            Part::Password(_) => PASSWORD_PLACEHOLDER.to_owned(),
        };
        self.parts.iter().map(shown).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A password appears only in the executed text, and is escaped.
    #[test]
    fn passwords_are_not_shown() {
        let sql = Sql::new("CREATE USER x IDENTIFIED BY ")
            .password(Role::Sidecar)
            .then(" END");
        let sent = sql.text(|_| Some("a'b\\c".to_owned())).unwrap();
        assert_eq!(sent, "CREATE USER x IDENTIFIED BY 'a\\'b\\\\c' END");
        assert_eq!(sql.display_text(), "CREATE USER x IDENTIFIED BY '<hidden>' END");
        assert_eq!(sql.text(|_| None), None);
    }
}
