//! The results of a run: one step per measurement, a per-second timeline, and the verdict.

pub(crate) mod journey;
pub(crate) mod outcome;
pub(crate) mod ramp;
pub(crate) mod step;
pub(crate) mod timeline;
