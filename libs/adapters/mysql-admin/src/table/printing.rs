//! Finds what `SHOW CREATE` may not have printed exactly. Each function says what MySQL has done then.

use bloodraven_types::sql::tokens::tokens;

/// A character outside of utf8mb3 is printed as one question mark in an ENUM or SET, and as four in an expression.
pub fn lost_emoji(table: &str) -> Option<&'static str> {
    let is_wide = ["utf8mb4", "utf16", "utf32", "gb18030"]
        .iter()
        .any(|charset| table.contains(charset));
    let has_marks = |line: &str| {
        let members = line.split_once("` enum(").or(line.split_once("` set("));
        line.contains("????") || members.is_some_and(|(_, members)| members.contains('?'))
    };
    (is_wide && columns(table).any(has_marks)).then_some("replaced emoji with ?")
}

/// A table's expressions are printed as if they were UTF-8, so a byte of a literal such as `_latin1'é'` becomes a question mark.
/// `ALTER TABLE` gives a literal the character set of the column that it is compared with.
pub fn lost_bytes(table: &str) -> Option<&'static str> {
    let all = Vec::from_iter(tokens(table));
    let is_foreign = |name: &str| name.starts_with('_') && !name.starts_with("_utf8") && name != "_ascii";
    all.windows(2)
        .any(|pair| matches!(pair, [name, literal] if is_foreign(name.text) && literal.text.contains('?')))
        .then_some("replaced characters of a literal with ?")
}

/// A FLOAT is printed with six digits, although it has more.
pub fn rounded_default(table: &str) -> Option<&'static str> {
    let count_digits = |line: &str| {
        let rest = line.split_once("` float ")?.1;
        let number = rest.split_once("DEFAULT '")?.1.split(['\'', 'e']).next()?;
        Some(number.replace(['-', '.'], "").trim_matches('0').len())
    };
    columns(table)
        .filter_map(count_digits)
        .any(|digits| digits >= 6)
        .then_some("rounded the default of a FLOAT")
}

/// The whole text is converted to UTF-8, including a literal that names its own character set, such as `_binary'é'`.
pub fn converted_literal(definition: &str, client_character_set: &str) -> Option<&'static str> {
    let is_converted = !client_character_set.is_empty() && !client_character_set.starts_with("utf8");
    let has_named_literal = || {
        let all = Vec::from_iter(tokens(definition));
        let is_introducer = |text: &str| text.starts_with('_') || text.eq_ignore_ascii_case("n");
        all.windows(2)
            .any(|pair| matches!(pair, [name, literal] if is_introducer(name.text) && !literal.text.is_ascii()))
    };
    let is_changed = definition.contains(char::REPLACEMENT_CHARACTER) || is_converted && has_named_literal();
    is_changed.then_some("changed the bytes of a literal")
}

fn columns(table: &str) -> impl Iterator<Item = &str> {
    table.lines().map(|line| line.split(" COMMENT").next().unwrap_or(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only a default that uses all six digits may have been rounded.
    #[test]
    fn long_float_defaults_are_suspect() {
        for (default, expected) in [
            ("1234570", true),
            ("-1.23457e20", true),
            ("0.000125", false),
            ("1000000", false),
        ] {
            let table = format!("  `f` float NOT NULL DEFAULT '{default}',");
            assert_eq!(rounded_default(&table).is_some(), expected, "{default}");
        }
    }

    /// A question mark is suspect only in a literal whose character set is neither UTF-8 nor ASCII.
    #[test]
    fn marks_in_foreign_literals_are_suspect() {
        for (text, expected) in [
            ("CHECK ((`s` <> _latin1'caf?'))", true),
            ("CHECK ((`s` <> _latin1'a')) COMMENT '_latin1 ?'", false),
            ("CHECK (regexp_like(`s`,_utf8mb4'a?'))", false),
            ("`_a` text DEFAULT (_ascii'?')", false),
        ] {
            assert_eq!(lost_bytes(text).is_some(), expected, "{text}");
        }
    }

    /// A literal is suspect if its bytes are not UTF-8, or if it names a character set and was written in another one.
    #[test]
    fn converted_literals_are_suspect() {
        for (text, client, expected) in [
            ("_binary'\u{fffd}'", "utf8mb4", true),
            ("HEX(_utf8mb4'Ã©')", "latin1", true),
            ("HEX(_utf8mb4'é')", "utf8mb4", false),
            ("CONCAT('é', _binary'a')", "latin1", false),
        ] {
            assert_eq!(converted_literal(text, client).is_some(), expected, "{text}");
        }
    }
}
