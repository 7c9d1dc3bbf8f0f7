//! The tables that a request names.

use std::fmt;
use std::str::FromStr;

use bloodraven_types::sql::{is_plain, plain_identifier};

/// MySQL's limit for the name of a schema or a table.
const MAX_NAME_CHARS: usize = 64;

/// One table, or all tables of a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSelector {
    /// The schema.
    pub schema: String,
    /// `None` for all of its tables.
    pub table: Option<String>,
}

impl TableSelector {
    /// Parses each text.
    ///
    /// # Errors
    /// With the first text that is invalid, and the valid forms.
    pub fn parse_all(texts: &[String]) -> Result<Vec<Self>, String> {
        texts.iter().map(|text| text.parse()).collect()
    }

    /// Whether this selects the table, in exactly this spelling.
    pub fn selects(&self, schema: &str, table: &str) -> bool {
        self.schema == schema && self.table.as_ref().is_none_or(|own| own == table)
    }

    /// Whether a statement with this default schema may be about a selected table. Only its words are compared.
    pub fn is_mentioned(&self, default_schema: &str, statement: &str) -> bool {
        let statement = statement.to_lowercase();
        let has = |name: &str| {
            let name = name.to_lowercase().replace('`', "``");
            statement.match_indices(&name).any(|(start, found)| {
                let (before, rest) = statement.split_at(start);
                !before.ends_with(is_plain) && !rest.split_at(found.len()).1.starts_with(is_plain)
            })
        };
        let drops_schema = has("drop") && (has("database") || has("schema"));
        (default_schema == self.schema || has(&self.schema)) && (drops_schema || self.table.as_deref().is_none_or(has))
    }
}

impl FromStr for TableSelector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let selector = split_name(text.trim()).and_then(|(schema, rest)| {
            let table = match rest {
                "" | ".*" => None,
                _ => Some(
                    split_name(rest.strip_prefix('.')?)
                        .filter(|(_, rest)| rest.is_empty())?
                        .0,
                ),
            };
            Some(Self { schema, table })
        });
        selector.ok_or_else(|| {
            format!("{text:?} is not one table or schema; write it like shop.orders, shop or `my shop`.`a.b`")
        })
    }
}

impl fmt::Display for TableSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = std::iter::once(&self.schema)
            .chain(&self.table)
            .map(|name| plain_identifier(name));
        f.write_str(&Vec::from_iter(names).join("."))
    }
}

/// Returns the first name without its backticks, and the rest of the text.
fn split_name(text: &str) -> Option<(String, &str)> {
    let (name, rest) = match text.strip_prefix('`') {
        Some(quoted) => {
            let (name, rest) = quoted.split_at(quoted.replace("``", "__").find('`')?);
            (name.replace("``", "`"), rest.strip_prefix('`')?)
        }
        None => {
            let (name, rest) = text.split_at(text.find(['.', ',', '*', '%', '`', '"']).unwrap_or(text.len()));
            (name.to_owned(), rest)
        }
    };
    (1..=MAX_NAME_CHARS)
        .contains(&name.chars().count())
        .then_some((name, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names are read with and without backticks, and a list or a pattern is refused.
    #[test]
    fn names_are_read_as_in_sql() {
        for (text, shown) in [
            (" shop.orders ", "shop.orders"),
            ("`shop`.*", "shop"),
            ("my-shop.größe", "`my-shop`.größe"),
            ("`a.b`.```c```", "`a.b`.```c```"),
        ] {
            assert_eq!(text.parse::<TableSelector>().unwrap().to_string(), shown);
        }
        for text in [
            "",
            "*",
            "shop.",
            ".orders",
            "a.b.c",
            "a.b,a.c",
            "a.b*",
            "`a",
            "``",
            &"a".repeat(65),
        ] {
            assert!(text.parse::<TableSelector>().is_err(), "{text}");
        }
    }

    /// A statement is found by the table's whole name in the right schema, or if it drops that schema.
    #[test]
    fn statements_are_matched_by_their_words() {
        let price: TableSelector = "shop.price".parse().unwrap();
        for (schema, statement, expected) in [
            ("shop", "TRUNCATE Price", true),
            ("", "DROP TABLE `shop`.`price`", true),
            ("shop", "drop database shop", true),
            ("shop", "TRUNCATE price_list", false),
            ("other", "TRUNCATE price", false),
        ] {
            assert_eq!(price.is_mentioned(schema, statement), expected, "{statement}");
        }
    }
}
