//! Formats text for people, and makes text from servers and users safe to display.

/// A count with its noun, such as `1 transaction` or `2 transactions`. The noun must have a regular plural.
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    let suffix = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}

/// The first ten items, separated by commas, and the number of the others.
pub fn listed(items: impl IntoIterator<Item: std::fmt::Display>) -> String {
    let mut items = items.into_iter().fuse();
    let first = Vec::from_iter(items.by_ref().take(10).map(|item| item.to_string())).join(", ");
    match items.count() {
        0 => first,
        more => format!("{first}, and {more} more"),
    }
}

/// Replaces each character that a terminal would interpret, including line breaks, with a JSON escape such as `\u001b`.
pub fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        // The ranges are the line separators and the overrides of the writing direction.
        if character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Control characters become visible, other text is unchanged, and a second pass changes nothing.
    #[test]
    fn only_controls_are_escaped() {
        let escaped = escape_controls("a\x1b[2J\r\n\u{9b}\u{202e}é表\\");
        assert_eq!(escaped, r"a\u001b[2J\u000d\u000a\u009b\u202eé表\");
        assert_eq!(escape_controls(&escaped), escaped);
    }
}
