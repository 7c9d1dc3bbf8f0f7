//! Makes text from servers and users safe to display.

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
