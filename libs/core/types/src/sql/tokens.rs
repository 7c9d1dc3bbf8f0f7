//! Splits a statement into words, quoted texts and symbols.

use std::borrow::Cow;

use super::Account;

const QUOTES: [char; 3] = ['\'', '"', '`'];

/// A word, a quoted name or string with its quotes, or any other character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    /// Its text in the statement.
    pub text: &'a str,
    /// The offset of its first byte.
    pub start: usize,
    /// How many parentheses are open around it.
    pub depth: usize,
}

impl<'a> Token<'a> {
    /// Whether it is this keyword or symbol.
    pub fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    /// Whether it is a keyword, a number or an unquoted name.
    pub fn is_word(&self) -> bool {
        self.text.starts_with(is_in_word)
    }

    /// The offset after its last byte.
    pub const fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// The name that it stands for. `None` for a symbol, and for a quote that is never closed.
    pub fn name(&self) -> Option<Cow<'a, str>> {
        let Some(quote) = self.text.chars().next().filter(|first| QUOTES.contains(first)) else {
            return self.is_word().then_some(self.text.into());
        };
        let mut characters = self.text.strip_prefix(quote)?.strip_suffix(quote)?.chars();
        let mut name = String::new();
        while let Some(character) = characters.next() {
            let is_escape = character == quote || character == '\\' && quote != '`';
            name.push(if is_escape { characters.next()? } else { character });
        }
        Some(name.into())
    }
}

/// The tokens outside of comments. The content of a versioned comment is code.
pub fn tokens(statement: &str) -> impl Iterator<Item = Token<'_>> {
    let (mut rest, mut depth, mut is_versioned) = (statement, 0_usize, false);
    std::iter::from_fn(move || {
        rest = skip_comments(rest, &mut is_versioned);
        let first = rest.chars().next()?;
        let length = if QUOTES.contains(&first) {
            quoted_length(rest, first)
        } else if is_in_word(first) {
            rest.find(|character| !is_in_word(character)).unwrap_or(rest.len())
        } else {
            first.len_utf8()
        };
        let start = statement.len() - rest.len();
        let text;
        (text, rest) = rest.split_at(length);
        depth = depth.saturating_sub(usize::from(first == ')'));
        let token = Token { text, start, depth };
        depth += usize::from(first == '(');
        Some(token)
    })
}

/// The accounts in a list that is separated by commas. Each may be followed by its options.
pub fn accounts(list: &[Token<'_>]) -> Vec<Account> {
    let account = |item: &[Token<'_>]| {
        let host = match item {
            [_, at, host, ..] if at.is("@") => host.name()?,
            _ => "%".into(),
        };
        Some(Account::new(item.first()?.name()?, host))
    };
    split(list).filter_map(account).collect()
}

/// The parts between the commas that are outside of parentheses.
pub(super) fn split<'a, 'b>(list: &'a [Token<'b>]) -> impl Iterator<Item = &'a [Token<'b>]> {
    list.split(|token| token.depth == 0 && token.is(","))
}

/// The tokens before and after the first of these keywords that is outside of parentheses.
pub(super) fn split_at<'a, 'b>(list: &'a [Token<'b>], words: &[&str]) -> Option<(&'a [Token<'b>], &'a [Token<'b>])> {
    let is_wanted = |token: &Token<'_>| token.depth == 0 && words.iter().any(|word| token.is(word));
    let (before, rest) = list.split_at(list.iter().position(is_wanted)?);
    Some((before, rest.get(1..)?))
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_$".contains(character) || !character.is_ascii()
}

/// `is_versioned` is whether a versioned comment is open. Elsewhere, `*/*` is a star before a comment.
fn skip_comments<'a>(mut text: &'a str, is_versioned: &mut bool) -> &'a str {
    loop {
        text = text.trim_start();
        let after = |end: &str| text.split_once(end).map_or("", |(_, rest)| rest);
        let is_dashed =
            (text.strip_prefix("--")).is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace));
        text = if let Some(code) = text.strip_prefix("/*!") {
            *is_versioned = true;
            code.trim_start_matches(|character: char| character.is_ascii_digit())
        } else if let Some(comment) = text.strip_prefix("/*") {
            comment.split_once("*/").map_or("", |(_, rest)| rest)
        } else if let Some(rest) = text.strip_prefix("*/").filter(|_| *is_versioned) {
            *is_versioned = false;
            rest
        } else if is_dashed || text.starts_with('#') {
            after("\n")
        } else {
            return text;
        };
    }
}

/// A doubled quote does not end the text, and in a string neither does an escaped one.
fn quoted_length(text: &str, quote: char) -> usize {
    let mut characters = text.char_indices().skip(1).peekable();
    while let Some((index, character)) = characters.next() {
        if character == '\\' && quote != '`' {
            characters.next();
        } else if character == quote && characters.next_if(|(_, next)| *next == quote).is_none() {
            return index + 1;
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Comments are left out, and a quoted text is one token whatever it contains.
    #[test]
    fn quotes_and_comments_hide_their_content() {
        let text = "/* a' */ DROP # b\n `c``,`.é -- d\n /*!80000 ('e\\'-''(') */ 'open";
        let found = Vec::from_iter(tokens(text).map(|token| (token.name().map(Cow::into_owned), token.depth)));
        let expected = [
            (Some("DROP"), 0),
            (Some("c`,"), 0),
            (None, 0),
            (Some("é"), 0),
            (None, 0),
            (Some("e'-'("), 1),
            (None, 0),
            (None, 0),
        ];
        assert_eq!(found, expected.map(|(name, depth)| (name.map(str::to_owned), depth)));
    }
}
