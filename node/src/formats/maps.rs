//! Hash tables whose order can affect what a shard sends. In tests that order is fixed, so that a simulation replays.

#[cfg(not(test))]
use std::hash::RandomState as Keyed;

#[cfg(not(test))]
use foldhash::fast::RandomState as Cheap;
#[cfg(test)]
use foldhash::fast::{FixedState as Cheap, FixedState as Keyed};

/// For keys that clients or applications choose.
pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, Keyed>;
pub(crate) type HashSet<K> = std::collections::HashSet<K, Keyed>;

/// For keys that this node generates. Clients cannot choose colliding keys, so a cheap hash is enough.
pub(crate) type OwnMap<K, V> = std::collections::HashMap<K, V, Cheap>;
pub(crate) type OwnSet<K> = std::collections::HashSet<K, Cheap>;
