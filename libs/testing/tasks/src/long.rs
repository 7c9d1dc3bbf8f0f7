//! Selects the long tests to run: none, all, or an eighth. CI rotates the eighths, so that eight consecutive turns cover all.

use std::fmt;

/// The selection of long tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongTests {
    /// Only the quick tests, which are the same for every commit.
    None,
    /// Everything.
    All,
    /// One part, from 1 to [`Self::PARTS`].
    Part(u64),
}

impl LongTests {
    /// The number of parts that the long tests are split into.
    pub const PARTS: u64 = 8;

    /// Whether the long test of this name is selected.
    #[must_use]
    pub fn has(self, name: &str) -> bool {
        self == Self::All || self == Self::Part(part_of(name, Self::PARTS))
    }

    /// Returns this part's share of `0..whole`.
    #[must_use]
    pub fn of(self, whole: u64) -> std::ops::Range<u64> {
        match self {
            Self::None => 0..0,
            Self::All => 0..whole,
            Self::Part(part) => whole * (part - 1) / Self::PARTS..whole * part / Self::PARTS,
        }
    }
}

impl fmt::Display for LongTests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::All => f.write_str("all"),
            Self::Part(part) => write!(f, "{part}/{}", Self::PARTS),
        }
    }
}

/// The part of a test, from 1 to `parts`. It depends only on the name, so that a new test does not move the others.
#[must_use]
pub fn part_of(name: &str, parts: u64) -> u64 {
    // FNV-1a, because the standard library's hashers may change with the compiler. Its low bits are weak.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    (name.bytes().fold(0xcbf2_9ce4_8422_2325, mix) >> 32) % parts + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The parts cover the range exactly once, even if it does not divide evenly.
    #[test]
    fn parts_cover_all_tests() {
        for whole in [3, 71, 20_000] {
            let parts: Vec<u64> = (1..=LongTests::PARTS)
                .flat_map(|part| LongTests::Part(part).of(whole))
                .collect();
            assert!(parts.iter().copied().eq(0..whole), "{whole}: {parts:?}");
            assert_eq!(LongTests::All.of(whole), 0..whole);
        }
        assert_eq!(LongTests::Part(3).to_string(), "3/8");
    }
}
