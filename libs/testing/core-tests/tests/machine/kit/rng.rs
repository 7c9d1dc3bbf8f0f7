//! A seeded random number generator (SplitMix64): a seed gives the same sequence on every machine.

/// The generator's state.
pub(crate) struct TestRng(u64);

impl TestRng {
    pub(crate) fn from_seed(seed: u64) -> Self {
        Self(seed)
    }

    /// A number below `sides`.
    pub(crate) fn next_below(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^= mixed >> 31;
        usize::try_from(mixed % u64::try_from(sides).unwrap()).unwrap()
    }

    /// Returns true with a probability of one in `sides`.
    pub(crate) fn one_in(&mut self, sides: usize) -> bool {
        self.next_below(sides) == 0
    }
}
