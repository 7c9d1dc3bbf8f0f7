//! The steps that several commands take.

pub(crate) mod claim;
pub(crate) mod on_primary;
pub(crate) mod preparation;
pub(crate) mod promotion;
pub(crate) mod site_change;
