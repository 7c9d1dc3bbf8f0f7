//! Reads the rows of `SHOW GRANTS`.

use super::SYSTEM_SCHEMAS;
use super::tokens::{Token, split, split_at, tokens};

/// A row that grants privileges, or revokes global ones on a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Whether it is a partial revoke.
    pub is_revoke: bool,
    /// In upper case, and without their lists of columns.
    pub privileges: Vec<String>,
    /// What they apply to, as it is written, such as `*.*`.
    pub object: String,
    /// The name or pattern of the schema, if they apply to all of one.
    pub schema: Option<String>,
    /// The rest of the row, which begins with the account.
    pub grantee: String,
}

impl Grant {
    /// `None` for a row that grants roles.
    pub fn parse(row: &str) -> Option<Self> {
        let all = Vec::from_iter(tokens(row));
        let (verb, rest) = all.split_first()?;
        let (privileges, rest) = split_at(rest, &["ON"])?;
        let (object, grantee) = split_at(rest, &["TO", "FROM"])?;
        let name = |privilege: &[Token<'_>]| {
            let words = privilege.iter().take_while(|token| token.is_word());
            Vec::from_iter(words.map(|token| token.text.to_ascii_uppercase())).join(" ")
        };
        Some(Self {
            is_revoke: verb.is("REVOKE"),
            privileges: split(privileges).map(name).collect(),
            object: row.get(object.first()?.start..object.last()?.end())?.to_owned(),
            schema: match object {
                [schema, _, table] if table.is("*") => schema.name().map(Into::into),
                _ => None,
            },
            grantee: row.get(grantee.first()?.start..)?.to_owned(),
        })
    }

    /// Whether it applies to all schemas.
    pub fn is_global(&self) -> bool {
        self.object == "*.*"
    }

    /// Whether it names this privilege, or all of them.
    pub fn has(&self, privilege: &str) -> bool {
        (self.privileges.iter()).any(|own| [privilege, "ALL", "ALL PRIVILEGES"].contains(&own.as_str()))
    }
}

/// The privileges of one account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants(pub Vec<Grant>);

impl Grants {
    /// Reads all rows.
    pub fn parse(rows: impl IntoIterator<Item: AsRef<str>>) -> Self {
        Self(rows.into_iter().filter_map(|row| Grant::parse(row.as_ref())).collect())
    }

    /// Whether the privilege is granted on `*.*`, even if it is revoked on some schemas.
    pub fn has_global(&self, privilege: &str) -> bool {
        self.0.iter().any(|grant| grant.is_global() && grant.has(privilege))
    }

    /// Whether the privilege applies to all of this schema. A wildcard in a grant is not expanded.
    pub fn has_on(&self, privilege: &str, schema: &str) -> bool {
        let is_about = |grant: &&Grant| {
            let names = |own: &String| own == schema || own.replace("\\_", "_") == schema;
            grant.has(privilege) && grant.schema.as_ref().is_some_and(names)
        };
        (self.0.iter().find(is_about)).map_or_else(|| self.has_global(privilege), |grant| !grant.is_revoke)
    }

    /// Whether the privilege applies to every schema that an application can have.
    pub fn has_everywhere(&self, privilege: &str) -> bool {
        let hides = |grant: &Grant| {
            let is_system = |schema: &str| SYSTEM_SCHEMAS.contains(&schema);
            grant.is_revoke && grant.has(privilege) && !grant.schema.as_deref().is_some_and(is_system)
        };
        self.has_global(privilege) && !self.0.iter().any(hides)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A privilege counts only where it is granted and not revoked, and not as a part of another name.
    #[test]
    fn privileges_are_found_by_their_whole_name() {
        let grants = Grants::parse([
            "GRANT SELECT, EVENT, SHOW VIEW ON *.* TO `PROCESS`@`%`",
            "GRANT REPLICATION_SLAVE_ADMIN,BACKUP_ADMIN ON *.* TO `PROCESS`@`%`",
            "GRANT ALL PRIVILEGES ON `my\\_app`.* TO `PROCESS`@`%`",
            "GRANT RELOAD (`a`, `b`) ON ` ON *.* TO `.`t` TO `PROCESS`@`%`",
            "GRANT `SUPER`@`%` TO `PROCESS`@`%`",
            "REVOKE SELECT ON `mysql`.* FROM `PROCESS`@`%`",
            "REVOKE EVENT ON `hidden`.* FROM `PROCESS`@`%`",
        ]);
        for (privilege, is_global, is_everywhere) in [
            ("SELECT", true, true),
            ("SHOW VIEW", true, true),
            ("BACKUP_ADMIN", true, true),
            ("EVENT", true, false),
            ("REPLICATION SLAVE", false, false),
            ("PROCESS", false, false),
            ("RELOAD", false, false),
            ("SUPER", false, false),
        ] {
            let found = (grants.has_global(privilege), grants.has_everywhere(privilege));
            assert_eq!(found, (is_global, is_everywhere), "{privilege}");
        }
        assert!(grants.has_on("TRIGGER", "my_app") && grants.has_on("EVENT", "other"));
        assert!(!grants.has_on("TRIGGER", "other") && !grants.has_on("EVENT", "hidden"));
    }
}
