//! The key of a connection within its shard.
//!
//! Invariant: a key never refers to another connection. A reused table index gets a new serial.

/// A map for keys that this node generates. Clients cannot choose colliding keys, so a cheap hash is enough.
#[cfg(not(test))]
pub(crate) type OwnMap<K, V> = foldhash::HashMap<K, V>;
/// A simulation needs the same order in every run.
#[cfg(test)]
pub(crate) type OwnMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::FixedState>;

/// A generational index into a shard's connection table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ConnKey {
    /// The index in the shard's table.
    pub(crate) index: u32,
    /// Distinguishes the connections that use the same index one after another.
    pub(crate) serial: u32,
}
