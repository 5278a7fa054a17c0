//! A set that every node has a copy of, and the file that stores it. `anti_entropy` keeps the copies equal.
//!
//! Invariants:
//! - Merging only adds, so nodes that have exchanged entries hold the same set, in whatever order they did so.
//! - A new entry takes effect at once. It is in the file a second later, or at once on the node that created it.
//! - A file that cannot be read is logged as lost, and the other nodes supply its entries.

use std::{
    fs,
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

/// What is known of one kind.
pub(crate) trait Facts {
    /// One thing to know.
    type Fact: Clone + Serialize + DeserializeOwned + Send + Sync;

    /// What the kind is called, between nodes and in the name of its file.
    const KIND: &'static str;

    /// Takes facts over, at once for everybody whom they are about; `false` if there is no place for all of them.
    fn learn(&self, facts: Vec<Self::Fact>) -> bool;

    /// Everything that is known.
    fn all(&self) -> Vec<Self::Fact>;

    /// The same for all who know the same, in whatever order they learned it.
    fn digest(&self) -> u64 {
        self.all().iter().map(|fact| xxh3_64(&json(fact))).fold(0, |all, one| all ^ one)
    }

    /// Whether this node has any use for them.
    fn matter(&self) -> bool {
        true
    }

    /// Gives up what means nothing any more.
    fn expire(&self) {}
}

/// What nodes say to each other. The answer is everything that the other one knows, or nothing if that is the same.
#[derive(Serialize, Deserialize)]
struct News<F> {
    facts: Vec<F>,
    digest: u64,
}

/// What is said has names as keys, which always serialise.
fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// Encodes entries for a peer, with the digest of the whole set.
pub(super) fn said<T: Facts>(set: &T, facts: Vec<T::Fact>) -> Vec<u8> {
    json(&News { facts, digest: set.digest() })
}

/// Another node tells what it knows; the answer.
pub(crate) fn handle<T: Facts>(set: &T, said: &[u8]) -> Option<Vec<u8>> {
    let News { facts, digest } = serde_json::from_slice(said).ok()?;
    // What does not fit here is known to whoever tells it.
    set.learn(facts);
    Some(json(&if set.digest() == digest { Vec::new() } else { set.all() }))
}

/// The file of the set `kind` in a data directory.
pub(super) fn file(directory: &Path, kind: &str) -> PathBuf {
    directory.join(format!("{kind}.json"))
}

/// What the file of a data directory holds; nothing if there is none.
pub(crate) fn read<F: DeserializeOwned>(directory: &Path, kind: &str) -> Vec<F> {
    let file = file(directory, kind);
    let facts = match fs::read(&file) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    };
    facts.unwrap_or_else(|error| {
        tracing::error!(file = %file.display(), error, "what it held is lost here; other nodes may know");
        Vec::new()
    })
}

/// All of it or nothing, also when the machine stops in the middle.
pub(super) fn write(facts: &impl Serialize, file: &Path) -> io::Result<()> {
    let new = file.with_extension("new");
    let mut out = fs::File::create(&new)?;
    out.write_all(&json(facts))?;
    out.sync_all()?;
    fs::rename(new, file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tombstones::Forgotten;

    fn room(name: &str, until: u64) -> (String, String, u64) {
        ("/".to_owned(), name.to_owned(), until)
    }

    #[test]
    fn two_nodes_that_asked_each_other_know_the_same() {
        let (here, there) = (&Forgotten::default(), &Forgotten::default());
        assert!(Forgotten::learn(here, vec![room("a", 1), room("b", 5)]));
        assert!(Forgotten::learn(there, vec![room("b", 3), room("c", 1)]));
        let answer = handle(there, &said(here, Forgotten::all(here))).unwrap();
        assert!(Forgotten::learn(here, serde_json::from_slice(&answer).unwrap()));
        for node in [here, there] {
            let mut known = Forgotten::all(node);
            known.sort();
            assert_eq!(known, [room("a", 1), room("b", 5), room("c", 1)]);
        }
        assert_eq!(handle(there, &said(here, vec![])), Some(b"[]".to_vec()), "nothing to add");
        assert_eq!(handle(there, b"{"), None);
    }

    #[test]
    fn what_is_written_down_is_read_again_and_what_is_damaged_is_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let stored = || read::<(String, String, u64)>(folder.path(), Forgotten::KIND);
        assert_eq!(stored(), []);
        let facts = [room("a \"b\"\n", 7), room("c", 9)];
        write(&facts, &file(folder.path(), Forgotten::KIND)).unwrap();
        assert_eq!(stored(), facts);
        fs::write(file(folder.path(), Forgotten::KIND), b"[[").unwrap();
        assert_eq!(stored(), []);
    }
}
