//! The interface of all faults.

/// A fault that can be injected, verified and removed.
pub(crate) trait InjectableFault: Send {
    /// Injects the fault.
    fn inject(&mut self) -> anyhow::Result<()>;

    /// Verifies that the fault has its declared effect. An error makes the scenario inconclusive.
    fn verify(&mut self) -> anyhow::Result<()>;

    /// Removes the fault, even if it was only partly injected.
    fn remove(&mut self) -> anyhow::Result<()>;
}
