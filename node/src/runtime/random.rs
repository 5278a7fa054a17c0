//! Random bytes for the ids of sessions, sockets and epochs. A simulation derives them from its seed.

use std::hash::{BuildHasher as _, RandomState};

/// Fills `bytes` from the system's source, which is fit for secrets.
pub(crate) fn fill(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    #[cfg(test)]
    if super::simulated::fill(bytes) {
        return Ok(());
    }
    getrandom::fill(bytes)
}

/// A number that is unique, but need not be secret.
pub(crate) fn unique() -> u64 {
    let mut bytes = [0; 8];
    fill(&mut bytes).map_or_else(|_| RandomState::new().hash_one(()), |()| u64::from_le_bytes(bytes))
}

#[cfg(not(test))]
pub(crate) use tokio::select;

/// Tokio's `select!` polls its branches in a random order that a simulation cannot seed, so tests use a fixed one.
#[cfg(test)]
macro_rules! select {
    ($($branches:tt)*) => { tokio::select! { biased; $($branches)* } };
}
#[cfg(test)]
pub(crate) use select;
