//! Seeded random numbers (SplitMix64). No library is used, so that an update of one cannot change what a seed means.

/// The random numbers of one episode.
pub(super) struct Random(u64);

impl Random {
    /// Each episode has its own sequence, so that it can be replayed without the episodes before it.
    pub(super) fn new(seed: u64, episode: u32) -> Self {
        Self(Self(Self(seed).next() ^ u64::from(episode)).next())
    }

    pub(super) fn chance(&mut self, percent: u64) -> bool {
        self.next() % 100 < percent
    }

    /// A number in `0..limit`.
    pub(super) fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() % limit as u64).unwrap_or_default()
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "the index is below the length, which is not zero"
    )]
    pub(super) fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        const { assert!(N > 0) };
        choices[self.below(N)]
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
