//! The interface of all faults.

/// A fault that can be injected, verified and removed.
pub(crate) trait Breakage: Send {
    /// Injects the fault.
    fn begin(&mut self) -> anyhow::Result<()>;

    /// Verifies that the fault has its declared effect. An error makes the scenario inconclusive.
    fn prove(&mut self) -> anyhow::Result<()>;

    /// Removes the fault, even if it was only partly injected.
    fn heal(&mut self) -> anyhow::Result<()>;
}
