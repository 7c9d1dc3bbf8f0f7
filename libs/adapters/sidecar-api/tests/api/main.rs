//! The sidecars' API: the renewal of its certificates, and its compatibility with the last release.

mod released;
mod renewal;
