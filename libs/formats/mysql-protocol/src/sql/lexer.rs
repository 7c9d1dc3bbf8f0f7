//! Splits SQL text into tokens.

/// The session's settings that determine where a quoted text ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dialect {
    /// The SQL mode `NO_BACKSLASH_ESCAPES`.
    pub no_backslash_escapes: bool,
    /// The SQL mode `ANSI_QUOTES`.
    pub ansi_quotes: bool,
    /// The kind of `character_set_client`.
    pub encoding: Encoding,
}

impl Dialect {
    /// The dialect with this value of `sql_mode`.
    #[must_use]
    pub fn with_sql_mode(self, value: &[u8]) -> Self {
        let has = |mode: &[u8]| value.split(|byte| *byte == b',').any(|one| one == mode);
        Self {
            no_backslash_escapes: has(b"NO_BACKSLASH_ESCAPES"),
            ansi_quotes: has(b"ANSI_QUOTES"),
            ..self
        }
    }

    pub(super) fn all() -> impl Iterator<Item = Self> {
        [Encoding::AsciiSafe, Encoding::ShiftJis, Encoding::DoubleByte]
            .into_iter()
            .flat_map(|encoding| {
                [(false, false), (false, true), (true, false)].map(|(no_backslash_escapes, ansi_quotes)| Self {
                    no_backslash_escapes,
                    ansi_quotes,
                    encoding,
                })
            })
    }
}

/// Whether the second byte of a character can look like a backslash or a backtick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// It cannot.
    #[default]
    AsciiSafe,
    /// `sjis` and `cp932`.
    ShiftJis,
    /// `big5`, `gbk` and `gb18030`.
    DoubleByte,
}

impl Encoding {
    /// The encoding of the character set with this name.
    pub fn of(character_set: &[u8]) -> Self {
        match character_set {
            b"sjis" | b"cp932" => Self::ShiftJis,
            b"big5" | b"gbk" | b"gb18030" => Self::DoubleByte,
            _ => Self::AsciiSafe,
        }
    }

    /// How many bytes at the start of `text` belong together.
    #[inline]
    fn width(self, text: &[u8]) -> usize {
        let is_pair = match self {
            Self::AsciiSafe => false,
            Self::ShiftJis => matches!(text, [0x81..=0x9f | 0xe0..=0xfc, 0x40..=0xfc, ..]),
            Self::DoubleByte => matches!(text, [0x81..=0xfe, 0x40..=0xfe, ..]),
        };
        1 + usize::from(is_pair)
    }
}

/// A word, a quoted text with its quotes, `@@`, or one other character.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) text: &'a [u8],
    /// Whether it is inside `/*! … */`.
    pub(super) is_conditional: bool,
}

impl<'a> Token<'a> {
    pub(super) const NONE: Self = Self {
        text: &[],
        is_conditional: false,
    };

    /// The token without the quotes of an identifier.
    #[inline]
    pub(super) fn name(self) -> Self {
        match self.text {
            [b'`' | b'"', text @ .., _] => Self { text, ..self },
            _ => self,
        }
    }

    pub(super) const fn is_string(self) -> bool {
        matches!(self.text, [b'\'' | b'"', ..])
    }

    pub(super) fn unquoted(self) -> &'a [u8] {
        match self.text {
            [b'\'' | b'"', text @ .., _] => text,
            text => text,
        }
    }

    #[inline]
    pub(super) fn is(self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word.as_bytes())
    }

    #[inline]
    pub(super) fn is_any(self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    pub(super) fn starts_with(self, prefix: &str) -> bool {
        self.text
            .get(..prefix.len())
            .is_some_and(|head| head.eq_ignore_ascii_case(prefix.as_bytes()))
    }
}

#[derive(Clone)]
pub(super) struct Tokens<'a> {
    rest: &'a [u8],
    dialect: Dialect,
    /// Inside `/*! … */`, whose content the server executes.
    is_in_versioned_comment: bool,
    /// Whether to skip the versioned comments that some supported servers skip.
    skips_optional_comments: bool,
    /// Whether there has been such a comment.
    pub(super) has_optional_comment: bool,
}

impl<'a> Tokens<'a> {
    pub(super) const fn new(rest: &'a [u8], dialect: Dialect) -> Self {
        Self {
            rest,
            dialect,
            is_in_versioned_comment: false,
            skips_optional_comments: false,
            has_optional_comment: false,
        }
    }

    /// The tokens that the oldest supported server sees.
    pub(super) const fn for_oldest_server(mut self) -> Self {
        self.skips_optional_comments = true;
        self
    }

    /// The length of a quoted text. A doubled quote starts another token, which makes no difference here.
    fn quoted_length(&self, quote: u8) -> usize {
        let is_identifier = quote == b'`' || (quote == b'"' && self.dialect.ansi_quotes);
        let (mut length, has_escapes) = (1, !is_identifier && !self.dialect.no_backslash_escapes);
        while let Some(rest @ [byte, ..]) = self.rest.get(length..) {
            length += self.dialect.encoding.width(rest);
            if *byte == quote {
                break;
            }
            length += usize::from(*byte == b'\\' && has_escapes);
        }
        length
    }

    fn word_length(&self) -> usize {
        let mut length = 0;
        while let Some(rest @ [b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'_' | b'$' | 0x80..=0xff, ..]) =
            self.rest.get(length..)
        {
            length += self.dialect.encoding.width(rest);
        }
        length
    }
}

/// Whether the versioned comment with this content needs a newer server than the oldest supported one.
fn is_optional(comment: &[u8]) -> bool {
    const OLDEST_VERSION: u32 = 80_026;
    let digits = comment.iter().take(6).take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |version, digit| version * 10 + u32::from(digit - b'0')) > OLDEST_VERSION
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            let rest = self.rest;
            let (length, is_token) = match rest {
                [] => return None,
                [0..=b' ', ..] => (1, false),
                [b'/', b'*', b'!', tail @ ..] if !(self.skips_optional_comments && is_optional(tail)) => {
                    self.is_in_versioned_comment = true;
                    self.has_optional_comment |= is_optional(tail);
                    (3 + tail.iter().take_while(|byte| byte.is_ascii_digit()).count(), false)
                }
                [b'*', b'/', ..] if self.is_in_versioned_comment => {
                    self.is_in_versioned_comment = false;
                    (2, false)
                }
                [b'/', b'*', tail @ ..] => (4 + tail.windows(2).take_while(|pair| pair != b"*/").count(), false),
                [b'#', ..] | [b'-', b'-', 0..=b' ', ..] => {
                    (rest.iter().take_while(|byte| **byte != b'\n').count(), false)
                }
                [quote @ (b'\'' | b'"' | b'`'), ..] => (self.quoted_length(*quote), true),
                [b'@', b'@', ..] => (2, true),
                _ => (self.word_length().max(1), true),
            };
            let token = self.rest.split_off(..length.min(rest.len()))?;
            if is_token {
                return Some(Token {
                    text: token,
                    is_conditional: self.is_in_versioned_comment,
                });
            }
        }
    }
}
