//! The key of a connection within its shard.
//!
//! Invariant: a key never refers to another connection. A reused table index gets a new serial.

/// A generational index into a shard's connection table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ConnKey {
    /// The index in the shard's table.
    pub(crate) index: u32,
    /// Distinguishes the connections that use the same index one after another.
    pub(crate) serial: u32,
}
