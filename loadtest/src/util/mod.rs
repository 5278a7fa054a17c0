//! Basics that depend on nothing else in the crate.

pub(crate) mod clock;
pub(crate) mod format;
pub(crate) mod input;
pub(crate) mod stats;
