//! Remembers the names that statements have used, without keeping their text.

use super::lexer::Token;

/// Stands for all names that have no [`position`].
const UNUSUAL_NAME: &[u8] = b"an unusual name";

/// A Bloom filter of keywords and identifiers, in any letter case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Words([u64; 8]);

impl Words {
    /// Adds a token if it can be a name. Literals would fill the filter.
    pub(super) fn insert(&mut self, token: Token<'_>) {
        let is_name = || matches!(token.text, [b'`' | b'"', ..]) || !(token.is_string() || token.text.is_ascii());
        if let Some((index, bits)) =
            position(token.name().text).or_else(|| is_name().then(|| position(UNUSUAL_NAME))?)
            && let Some(block) = self.0.get_mut(index)
        {
            *block |= bits;
        }
    }

    /// Adds the words of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own |= other);
    }

    /// Whether there are no words.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// False only if no statement has used `name`.
    pub fn may_contain(&self, name: &[u8]) -> bool {
        // A doubled quote splits a name into ordinary tokens.
        let has_quote = name.iter().any(|byte| matches!(byte, b'`' | b'"'));
        position(name)
            .or_else(|| position(UNUSUAL_NAME))
            .filter(|_| !has_quote)
            .is_none_or(|(index, bits)| self.0.get(index).is_some_and(|block| block & bits == bits))
    }
}

/// `None` for a number, and for a name whose bytes depend on the character set or the quoting.
fn position(name: &[u8]) -> Option<(usize, u64)> {
    let (mut hash, mut is_number) = (0_u64, true);
    for byte in name {
        if !byte.is_ascii_alphanumeric() && !matches!(byte, b'_' | b'$' | b'-' | b' ') {
            return None;
        }
        is_number &= byte.is_ascii_digit();
        hash = (hash.rotate_left(23) ^ u64::from(byte.to_ascii_lowercase())).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
    let [index, a, b, c, d, ..] = hash.to_be_bytes();
    (!is_number).then(|| {
        (
            usize::from(index >> 5),
            1 << (a >> 2) | 1 << (b >> 2) | 1 << (c >> 2) | 1 << (d >> 2),
        )
    })
}
