//! Random bytes for the ids of sessions, sockets and epochs. A simulation derives them from its seed.

/// Fills `bytes` from the system's source, which is fit for secrets.
pub(crate) fn fill(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    #[cfg(test)]
    if super::simulated::fill(bytes) {
        return Ok(());
    }
    getrandom::fill(bytes)
}
