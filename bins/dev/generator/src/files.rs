//! The output of a generator.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// Generated files by their path in the checkout.
pub(crate) type Files = BTreeMap<PathBuf, String>;
