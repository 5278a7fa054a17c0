//! Things that every node has to know for good: told to all at once, asked for by those that were away, kept in a file.
//!
//! Besides being told, each node asks another one every second whether that knows the same; if not, it is told everything. So a
//! node that was away, or is new, knows it after its first second.
//!
//! Invariants: what is known only grows: nodes that told each other hold the same, in whatever order and however often they did;
//! what a node learns counts at once, and is in its file a second later (at once where it was asked for); a file that cannot be read
//! is said to be lost, and the other nodes tell.

use std::{
    fs,
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use mesh::wire::request::Request;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

use crate::{cluster::others, config::StoreKind, shard::context::Context};

/// How often a peer is asked.
const ROUND: Duration = Duration::from_secs(1);
/// How long a peer may take.
const PATIENCE: Duration = Duration::from_secs(1);

/// What is known of one kind.
pub(crate) trait Facts {
    /// One thing to know.
    type Fact: Clone + Serialize + DeserializeOwned + Send + Sync;

    /// What the kind is called, between nodes and in the name of its file.
    const KIND: &'static str;

    /// Takes facts over, at once for everybody whom they are about; `false` if there is no place for all of them.
    fn learn(context: &Context, facts: Vec<Self::Fact>) -> bool;

    /// Everything that is known.
    fn all(context: &Context) -> Vec<Self::Fact>;

    /// The same for all who know the same, in whatever order they learned it.
    fn digest(context: &Context) -> u64 {
        Self::all(context).iter().map(|fact| xxh3_64(&json(fact))).fold(0, |all, one| all ^ one)
    }

    /// Whether this node has any use for them.
    fn matter(_context: &Context) -> bool {
        true
    }

    /// Gives up what means nothing any more.
    fn expire(_context: &Context) {}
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

fn said<T: Facts>(context: &Context, facts: Vec<T::Fact>) -> Vec<u8> {
    json(&News { facts, digest: T::digest(context) })
}

/// Another node tells what it knows; the answer.
pub(crate) fn handle<T: Facts>(context: &Context, said: &[u8]) -> Option<Vec<u8>> {
    let News { facts, digest } = serde_json::from_slice(said).ok()?;
    // What does not fit here is known to whoever tells it.
    T::learn(context, facts);
    Some(json(&if T::digest(context) == digest { Vec::new() } else { T::all(context) }))
}

/// Learns something here and tells every node; the names of those that did not answer. `None` = there is no place for it, and
/// nobody was told.
pub(crate) async fn tell<T: Facts>(context: &Context, fact: T::Fact) -> Option<Vec<String>> {
    if !T::learn(context, vec![fact.clone()]) {
        return None;
    }
    keep::<T>(context);
    let Some(mesh) = &context.mesh else { return Some(Vec::new()) };
    let said = said::<T>(context, vec![fact]);
    let body = Request::Facts { kind: T::KIND, said: &said }.encode();
    let view = mesh.view();
    // All are told before the first answer is awaited.
    let told = others(&view, context.node).map(|(node, name)| (name, mesh.request(node, body.clone(), PATIENCE)));
    let mut silent = Vec::new();
    for (name, answer) in told.collect::<Vec<_>>() {
        if answer.await.is_err() {
            silent.push(name);
        }
    }
    Some(silent)
}

/// Keeps what this node knows that of the others, and of its file, for as long as it lives.
pub(crate) async fn follow<T: Facts>(context: &Context) {
    if !T::matter(context) {
        return std::future::pending().await;
    }
    let mut kept = T::digest(context);
    for round in 1.. {
        sleep(ROUND).await;
        T::expire(context);
        ask_one::<T>(context, round).await;
        let known = T::digest(context);
        if std::mem::replace(&mut kept, known) != known {
            keep::<T>(context);
        }
    }
}

/// Asks one of the other nodes whether it knows more.
async fn ask_one<T: Facts>(context: &Context, round: usize) {
    let Some(mesh) = &context.mesh else { return };
    let others: Vec<_> = others(&mesh.view(), context.node).collect();
    let Some((node, _)) = round.checked_rem(others.len()).and_then(|at| others.get(at)) else { return };
    let said = said::<T>(context, Vec::new());
    let body = Request::Facts { kind: T::KIND, said: &said }.encode();
    // Who does not answer is asked again in its turn.
    if let Ok(answer) = mesh.request(*node, body, PATIENCE).await
        && let Ok(facts) = serde_json::from_slice(&answer)
        && !T::learn(context, facts)
    {
        tracing::error!(kind = T::KIND, "there is more that all nodes have to know than this one can remember");
    }
}

/// Writes down what is known, where the store is on disk, too. Never call it on the mesh's thread, which must not wait.
fn keep<T: Facts>(context: &Context) {
    if context.settings().config.store.kind == StoreKind::Sled {
        let file = file::<T>(&context.settings().config.store.dir);
        if let Err(error) = write(&T::all(context), &file) {
            tracing::error!(file = %file.display(), %error, "what all nodes have to know could not be written down here");
        }
    }
}

fn file<T: Facts>(directory: &Path) -> PathBuf {
    directory.join(format!("{}.json", T::KIND))
}

/// What the file of a data directory holds; nothing if there is none.
pub(crate) fn read<T: Facts>(directory: &Path) -> Vec<T::Fact> {
    let file = file::<T>(directory);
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
fn write(facts: &impl Serialize, file: &Path) -> io::Result<()> {
    let new = file.with_extension("new");
    let mut out = fs::File::create(&new)?;
    out.write_all(&json(facts))?;
    out.sync_all()?;
    fs::rename(new, file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{app::gateway_alone, shard::handler::NoHandler, state::tombstones::Forgotten};

    fn room(name: &str, until: u64) -> (String, String, u64) {
        ("/".to_owned(), name.to_owned(), until)
    }

    #[test]
    fn two_nodes_that_asked_each_other_know_the_same() {
        let nodes = [0, 1].map(|_| gateway_alone("", NoHandler).unwrap().to_node());
        let [here, there] = nodes.each_ref().map(|node| node.context());
        assert!(Forgotten::learn(here, vec![room("a", 1), room("b", 5)]));
        assert!(Forgotten::learn(there, vec![room("b", 3), room("c", 1)]));
        let answer = handle::<Forgotten>(there, &said::<Forgotten>(here, Forgotten::all(here))).unwrap();
        assert!(Forgotten::learn(here, serde_json::from_slice(&answer).unwrap()));
        for node in [here, there] {
            let mut known = Forgotten::all(node);
            known.sort();
            assert_eq!(known, [room("a", 1), room("b", 5), room("c", 1)]);
        }
        assert_eq!(
            handle::<Forgotten>(there, &said::<Forgotten>(here, vec![])),
            Some(b"[]".to_vec()),
            "nothing to add"
        );
        assert_eq!(handle::<Forgotten>(there, b"{"), None);
    }

    #[test]
    fn what_is_written_down_is_read_again_and_what_is_damaged_is_nothing() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read::<Forgotten>(folder.path()), []);
        let facts = [room("a \"b\"\n", 7), room("c", 9)];
        write(&facts, &file::<Forgotten>(folder.path())).unwrap();
        assert_eq!(read::<Forgotten>(folder.path()), facts);
        fs::write(file::<Forgotten>(folder.path()), b"[[").unwrap();
        assert_eq!(read::<Forgotten>(folder.path()), []);
    }
}
