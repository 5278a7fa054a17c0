//! The timers of the tasks that a simulation runs. Outside one they are Tokio's.

pub(crate) use tokio::time::MissedTickBehavior;
#[cfg(not(test))]
pub(crate) use tokio::time::{interval, sleep, timeout};

#[cfg(test)]
pub(crate) use super::simulated::{interval, sleep, timeout};
