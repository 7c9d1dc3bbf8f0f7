//! Writes a JSON document as an expression. Its text would turn decimals into doubles and times into strings, and MySQL's
//! parser changes the last digit of some doubles.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// The alias of the column that precedes a document.
pub(super) const HINT: &str = "strings_in_next_document";

/// The select list for a JSON column. A document that its text would change is preceded by the number of its real strings.
#[must_use]
pub fn select_json(column: &str) -> String {
    let (text, parsed) = (
        format!("CAST({column} AS CHAR)"),
        format!("CAST(CAST({column} AS CHAR) AS JSON)"),
    );
    format!(
        "IF({column} = {parsed} AND CAST({text} AS BINARY) = CAST(CAST({parsed} AS CHAR) AS BINARY), NULL, \
         COALESCE(JSON_LENGTH(JSON_SEARCH({column}, 'all', '%')), 0)) AS {HINT}, {column}"
    )
}

/// The expression for a document that has `strings` real strings. `None` if the text is no JSON.
pub(super) fn to_expression(text: &[u8], strings: usize) -> Option<String> {
    let document: &RawValue = serde_json::from_slice(text).ok()?;
    // A string that looks like a date is more often a real one than a string with microseconds is.
    let guesses: [fn(&str) -> Option<String>; 3] =
        [|_| None, typed_string, |text| typed_string(text).or_else(|| date(text))];
    let mut attempts = Vec::new();
    for convert in guesses {
        let (mut expression, mut kept) = (String::new(), 0);
        write(document, convert, &mut expression, &mut kept)?;
        if kept == strings {
            return Some(expression);
        }
        attempts.push(expression);
    }
    attempts.into_iter().next()
}

/// Appends the expression for one value, and counts the strings that stay strings.
fn write(
    value: &RawValue,
    convert: fn(&str) -> Option<String>,
    expression: &mut String,
    kept: &mut usize,
) -> Option<()> {
    let text = value.get();
    let (function, members): (_, Vec<(Option<String>, &RawValue)>) = match text.as_bytes().first()? {
        b'[' => {
            let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            (
                "JSON_ARRAY(",
                elements.into_iter().map(|element| (None, element)).collect(),
            )
        }
        b'{' => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            (
                "JSON_OBJECT(",
                members.into_iter().map(|(key, member)| (Some(key), member)).collect(),
            )
        }
        first => {
            let typed = if *first == b'"' {
                convert(text.trim_matches('"'))
            } else {
                number(text)
            };
            *kept += usize::from(*first == b'"' && typed.is_none());
            expression.extend(["CAST(", &typed.unwrap_or_else(|| literal(text)), " AS JSON)"]);
            return Some(());
        }
    };
    expression.push_str(function);
    for (index, (key, member)) in members.into_iter().enumerate() {
        expression.extend((index > 0).then_some(","));
        expression.extend(key.map(|key| literal(&key) + ","));
        write(member, convert, expression, kept)?;
    }
    expression.push(')');
    Some(())
}

fn literal(text: &str) -> String {
    format!("_utf8mb4'{}'", text.replace('\\', r"\\").replace('\'', r"\'"))
}

/// A double is printed with the fewest digits, so any other fraction is a decimal. `None` for what the parser keeps.
fn number(text: &str) -> Option<String> {
    let double = text
        .parse::<f64>()
        .ok()
        .filter(|_| text.parse::<i64>().is_err() && text.parse::<u64>().is_err())?;
    let is_shortest = text.contains('.') && text.strip_suffix(".0").unwrap_or(text) == double.to_string();
    Some(if is_shortest {
        format!("{text}e0")
    } else {
        text.to_owned()
    })
}

/// The text with every digit as 0.
fn shape(text: &str) -> String {
    text.replace(|letter: char| letter.is_ascii_digit(), "0")
}

fn date(text: &str) -> Option<String> {
    (text.len() == 10 && shape(text) == "0000-00-00").then(|| format!("DATE'{text}'"))
}

/// The value that MySQL prints in this way, if that is a time or a binary string.
fn typed_string(text: &str) -> Option<String> {
    if let Some((_, encoded)) = text.strip_prefix("base64:type").and_then(|rest| rest.split_once(':')) {
        return Some(format!("FROM_BASE64({})", literal(&encoded.replace(r"\n", ""))));
    }
    match shape(text.strip_prefix('-').unwrap_or(text)).as_str() {
        "0000-00-00 00:00:00.000000" => Some(format!("TIMESTAMP'{text}'")),
        "00:00:00.000000" | "000:00:00.000000" => Some(format!("TIME'{text}'")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers keep their digits, and a string becomes a time or a date only if the number of real strings says so.
    #[test]
    fn values_keep_their_types() {
        let (time, date) = (r#""2020-01-01 00:00:00.000000""#, r#""2020-01-01""#);
        for (text, strings, expected) in [
            ("19.90", 0, "CAST(19.90 AS JSON)"),
            ("405.40353712197725", 0, "CAST(405.40353712197725e0 AS JSON)"),
            ("1e19", 0, "CAST(1e19 AS JSON)"),
            (time, 0, "CAST(TIMESTAMP'2020-01-01 00:00:00.000000' AS JSON)"),
            (date, 0, "CAST(DATE'2020-01-01' AS JSON)"),
            (date, 1, r#"CAST(_utf8mb4'"2020-01-01"' AS JSON)"#),
            (
                r#"{"a'": [7, []]}"#,
                0,
                r"JSON_OBJECT(_utf8mb4'a\'',JSON_ARRAY(CAST(_utf8mb4'7' AS JSON),JSON_ARRAY()))",
            ),
        ] {
            assert_eq!(to_expression(text.as_bytes(), strings).as_deref(), Some(expected));
        }
    }
}
