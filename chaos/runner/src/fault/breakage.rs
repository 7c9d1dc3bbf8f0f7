//! What every kind of fault can do.

/// Something that can be broken.
pub(crate) trait Breakage: Send {
    /// Breaks it.
    fn begin(&mut self) -> anyhow::Result<()>;

    /// Looks whether it is broken in the way that was meant. An error says why not: then nothing is shown by what follows.
    fn prove(&mut self) -> anyhow::Result<()>;

    /// Ends it, also when it was broken in part.
    fn heal(&mut self) -> anyhow::Result<()>;
}
