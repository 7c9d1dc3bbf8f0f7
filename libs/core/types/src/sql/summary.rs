//! Says what a logged statement does and to which objects, without any of its values.

use std::fmt;

use super::Account;
use super::tokens::{self, Token, split, split_at, tokens};

/// The words that name the kind of object after `CREATE`, `ALTER` and the like.
const OBJECT_KINDS: [&str; 15] = [
    "TABLE",
    "TABLES",
    "VIEW",
    "TRIGGER",
    "EVENT",
    "FUNCTION",
    "PROCEDURE",
    "INDEX",
    "DATABASE",
    "SCHEMA",
    "TABLESPACE",
    "USER",
    "ROLE",
    "INSTANCE",
    "SYSTEM",
];
/// The words that may precede an object's name.
const MODIFIERS: [&str; 10] = [
    "IF",
    "NOT",
    "EXISTS",
    "LOW_PRIORITY",
    "HIGH_PRIORITY",
    "DELAYED",
    "QUICK",
    "IGNORE",
    "INTO",
    "FROM",
];

/// What a statement acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    /// A table, a stored program or a schema.
    Named {
        /// Empty if it is unknown, or if the object belongs to none.
        schema: String,
        /// Its own name.
        name: String,
    },
    /// A user or a role.
    Account(Account),
}

/// The kind of a statement, and its objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Its leading keywords, such as `CREATE TABLE`.
    pub kind: String,
    /// All accounts of a statement about accounts, all objects of a `DROP`, and otherwise the first object.
    pub objects: Vec<Object>,
}

impl Summary {
    /// Summarizes a statement that ran with `schema` as its default. `None` if it does not begin with a keyword.
    pub fn of(statement: &str, schema: &str) -> Option<Self> {
        let all = Vec::from_iter(tokens(statement));
        let (verb, rest) = all.split_first().filter(|(verb, _)| verb.is_word())?;
        let mut kind = verb.text.to_ascii_uppercase();
        let accounts = |list: &[Token<'_>]| Vec::from_iter(tokens::accounts(list).into_iter().map(Object::Account));
        let objects = match kind.as_str() {
            "GRANT" | "REVOKE" | "SET" => split_at(rest, &["TO", "FROM", "FOR"]).map(|(_, list)| accounts(list)),
            "INSERT" | "REPLACE" | "UPDATE" | "DELETE" => Some(Vec::from_iter(name(rest, schema))),
            "CREATE" | "ALTER" | "DROP" | "RENAME" | "TRUNCATE" | "ANALYZE" | "OPTIMIZE" | "REPAIR" => {
                split_at(rest, &OBJECT_KINDS).and_then(|(before, list)| {
                    let object_kind = rest.get(before.len())?.text.to_ascii_uppercase();
                    kind = format!("{kind} {object_kind}");
                    Some(match object_kind.as_str() {
                        "USER" | "ROLE" => accounts(without_modifiers(list)),
                        "INSTANCE" | "SYSTEM" => Vec::new(),
                        "DATABASE" | "SCHEMA" | "TABLESPACE" => Vec::from_iter(name(list, "")),
                        "INDEX" => Vec::from_iter(name(split_at(list, &["ON"])?.1, schema)),
                        _ if verb.is("DROP") => split(list).filter_map(|item| name(item, schema)).collect(),
                        _ => Vec::from_iter(name(list, schema)),
                    })
                })
            }
            _ => None,
        };
        Some(Self {
            kind,
            objects: objects.unwrap_or_default(),
        })
    }

    /// The first keyword.
    pub fn verb(&self) -> &str {
        self.kind.split(' ').next().unwrap_or_default()
    }
}

fn without_modifiers<'a, 'b>(list: &'a [Token<'b>]) -> &'a [Token<'b>] {
    let is_modifier = |token: &&Token<'_>| MODIFIERS.iter().any(|word| token.is(word));
    list.split_at(list.iter().take_while(is_modifier).count()).1
}

fn name(list: &[Token<'_>], default_schema: &str) -> Option<Object> {
    let (schema, name) = match without_modifiers(list) {
        [schema, dot, name, ..] if dot.is(".") => (schema.name()?, name),
        other => (default_schema.into(), other.first()?),
    };
    Some(Object::Named {
        schema: schema.into(),
        name: name.name()?.into(),
    })
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named { schema, name } if schema.is_empty() => f.write_str(name),
            Self::Named { schema, name } => write!(f, "{schema}.{name}"),
            Self::Account(account) => account.fmt(f),
        }
    }
}

/// The kind and the first object. A misread password hash could pass for a later one.
impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        self.objects.first().map_or(Ok(()), |object| write!(f, " {object}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A summary has the kind and the objects, and no value.
    #[test]
    fn statements_are_summarized() {
        for (statement, expected, count) in [
            (
                "create table if not exists t (a int default 7)",
                "CREATE TABLE app.t",
                1,
            ),
            (
                "CREATE DEFINER=`table`@`%` FUNCTION `s`.`f`() RETURNS int",
                "CREATE FUNCTION s.f",
                1,
            ),
            ("DROP TABLE `a`,`b` /* generated by server */", "DROP TABLE app.a", 2),
            ("CREATE UNIQUE INDEX i ON s.t (a, b)", "CREATE INDEX s.t", 1),
            (
                "ALTER USER 'a'@'h' IDENTIFIED WITH 'p' AS 'x,\\'y', 'b'@'%'",
                "ALTER USER 'a'@'h'",
                2,
            ),
            (
                "GRANT SELECT (a, b), INSERT ON s.t TO u WITH GRANT OPTION",
                "GRANT 'u'@'%'",
                1,
            ),
            (
                "INSERT IGNORE INTO mysql.t VALUES ('secret'), ('other')",
                "INSERT mysql.t",
                1,
            ),
            ("DROP SCHEMA s", "DROP SCHEMA s", 1),
            ("/* cron */ FLUSH HOSTS", "FLUSH", 0),
        ] {
            let summary = Summary::of(statement, "app").unwrap();
            assert_eq!((summary.to_string().as_str(), summary.objects.len()), (expected, count));
        }
    }
}
