//! A set that every node has a copy of, and the file that stores it. `anti_entropy` keeps the copies equal.
//!
//! Invariants:
//! - Merging only adds, so nodes that have exchanged entries hold the same set, in whatever order they did so.
//! - A new entry takes effect at once. It is in the file a second later, or at once on the node that created it.
//! - A file that cannot be read is logged as lost, and the other nodes supply its entries.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

use super::peer_call::json;
use crate::files::durable;

/// A grow-only set that is replicated to every node.
pub(crate) trait ReplicatedSet {
    type Entry: Clone + Serialize + DeserializeOwned + Send + Sync;

    /// The name of the set in peer requests and in its file name.
    const KIND: &'static str;

    /// Merges entries into the set and applies them immediately. Returns `false` if they do not all fit.
    fn merge(&self, facts: Vec<Self::Entry>) -> bool;

    fn all(&self) -> Vec<Self::Entry>;

    /// A hash of the entries that does not depend on their order.
    fn digest(&self) -> u64 {
        self.all().iter().map(|entry| xxh3_64(&json(entry))).fold(0, |all, one| all ^ one)
    }

    /// Whether this node uses the set.
    fn is_enabled(&self) -> bool {
        true
    }

    fn expire(&self) {}
}

/// A request to a peer: new entries and the sender's digest. The reply is the peer's whole set, or empty if the digests
/// match.
#[derive(Serialize, Deserialize)]
struct SyncRequest<F> {
    facts: Vec<F>,
    digest: u64,
}

/// Encodes entries for a peer, with the digest of the whole set.
pub(super) fn encode_request<T: ReplicatedSet>(set: &T, facts: Vec<T::Entry>) -> Vec<u8> {
    json(&SyncRequest { facts, digest: set.digest() })
}

/// Merges the entries in a peer's request and returns the reply.
pub(crate) fn handle<T: ReplicatedSet>(set: &T, payload: &[u8]) -> Option<Vec<u8>> {
    let SyncRequest { facts, digest } = serde_json::from_slice(payload).ok()?;
    // Ignore whether the entries fit in the set: the sender still holds those that do not.
    set.merge(facts);
    Some(json(&if set.digest() == digest { Vec::new() } else { set.all() }))
}

/// The file of the set `kind` in a data directory.
pub(crate) fn file(directory: &Path, kind: &str) -> PathBuf {
    directory.join(format!("{kind}.json"))
}

/// Reads the set from a data directory. A missing file is an empty set.
pub(crate) fn read<F: DeserializeOwned>(directory: &Path, kind: &str) -> Vec<F> {
    let file = file(directory, kind);
    let facts = match fs::read(&file) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    };
    facts.unwrap_or_else(|error| {
        tracing::error!(file = %file.display(), error, "cannot read the replicated set from its file; other nodes may restore its entries");
        Vec::new()
    })
}

/// Replaces the file atomically, even if the machine crashes during the write.
pub(crate) fn write(facts: &impl Serialize, file: &Path) -> io::Result<()> {
    durable::replace(file, &json(facts))
}

/// Writes a set to its file in a data directory.
pub(crate) fn save<T: ReplicatedSet>(set: &T, directory: &Path) -> io::Result<()> {
    write(&set.all(), &file(directory, T::KIND))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tombstones::Tombstones;

    fn room(name: &str, until: u64) -> (String, String, u64) {
        ("/".to_owned(), name.to_owned(), until)
    }

    #[test]
    fn two_nodes_converge_after_one_exchange() {
        let (here, there) = (&Tombstones::default(), &Tombstones::default());
        assert!(Tombstones::merge(here, vec![room("a", 1), room("b", 5)]));
        assert!(Tombstones::merge(there, vec![room("b", 3), room("c", 1)]));
        let answer = handle(there, &encode_request(here, Tombstones::all(here))).unwrap();
        assert!(Tombstones::merge(here, serde_json::from_slice(&answer).unwrap()));
        for node in [here, there] {
            let mut known = Tombstones::all(node);
            known.sort();
            assert_eq!(known, [room("a", 1), room("b", 5), room("c", 1)]);
        }
        assert_eq!(handle(there, &encode_request(here, vec![])), Some(b"[]".to_vec()), "nothing to add");
        assert_eq!(handle(there, b"{"), None);
    }

    #[test]
    fn a_persisted_set_is_read_back_and_a_damaged_file_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        let stored = || read::<(String, String, u64)>(folder.path(), Tombstones::KIND);
        assert_eq!(stored(), []);
        let facts = [room("a \"b\"\n", 7), room("c", 9)];
        write(&facts, &file(folder.path(), Tombstones::KIND)).unwrap();
        assert_eq!(stored(), facts);
        fs::write(file(folder.path(), Tombstones::KIND), b"[[").unwrap();
        assert_eq!(stored(), []);
    }
}
