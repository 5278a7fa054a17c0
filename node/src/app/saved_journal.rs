//! Passes the journal of a standalone node to its next process, so that the workers' sessions survive a restart.
//!
//! The file is JSON in a gzip stream, whose checksum reveals damage.
//!
//! Invariant: only the very next process uses the file. A later one would not know of the operations in between, and
//! would recover sessions that have missed them.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, ErrorKind, Read},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde::{Deserialize, Serialize};

use crate::{
    config::StoreKind,
    runtime::clock,
    shard::context::Context,
    worker::journal::{Journal, Snapshot},
};

const FILE: &str = "journal.json.gz";

/// Identifies the last process that has opened the store in a data directory, whatever its version was.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastRun(String);

impl LastRun {
    pub(super) fn of(directory: &Path) -> LastRun {
        LastRun(fs::read_to_string(directory.join("generation")).unwrap_or_default())
    }
}

#[derive(Serialize, Deserialize)]
enum Saved {
    V1 { run: LastRun, journal: Snapshot },
}

/// Whether a stopped node has left its journal in this data directory.
pub(crate) fn has_saved_journal(directory: &Path) -> bool {
    directory.join(FILE).exists()
}

/// Writes the journal after the shards have stopped. This blocks.
pub(super) fn save(context: &Context) {
    let directory = &context.settings().config.store.dir.clone();
    if is_continuous(context)
        && let Some(journal) = context.workers.journal().take_snapshot(clock::wall_us())
        && let Err(error) = write(&directory.join(FILE), &Saved::V1 { run: LastRun::of(directory), journal })
    {
        tracing::warn!(%error, "cannot save the journal; clients will get new sessions after the restart");
        // The disk may be full.
        let _ = fs::remove_file(directory.join(FILE));
    }
}

/// Continues the journal that the `previous` process has saved, and deletes its file. This blocks.
pub(super) fn load(context: &Context, previous: &LastRun) {
    let store = context.settings().config.store.clone();
    if store.kind != StoreKind::Sled {
        return;
    }
    let path = store.dir.join(FILE);
    let loaded = File::open(&path).and_then(|file| {
        fs::remove_file(&path)?;
        if !is_continuous(context) {
            return Err(io::Error::other("the node is now in a cluster, or has a Redis bridge"));
        }
        restore(context.workers.journal(), GzDecoder::new(file), previous)
    });
    if let Some(error) = loaded.err().filter(|error| error.kind() != ErrorKind::NotFound) {
        tracing::warn!(%error, "cannot use the saved journal; returning clients get new sessions");
    }
}

/// Whether the node keeps its sessions' records, and misses nothing unnoticed while it is down. A worker's positions show
/// what it has sent meanwhile, but Redis has none.
fn is_continuous(context: &Context) -> bool {
    let config = &context.settings().config;
    context.mesh.is_none() && config.store.kind == StoreKind::Sled && config.bridge.redis.url.is_none()
}

fn write(path: &Path, saved: &Saved) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // Compressing a full journal would delay the stop.
    let mut out = BufWriter::new(GzEncoder::new(file, Compression::none()));
    serde_json::to_writer(&mut out, saved)?;
    out.into_inner()?.finish()?.sync_all()
}

fn restore(into: &Journal, json: impl Read, previous: &LastRun) -> io::Result<()> {
    let Saved::V1 { run, journal } = serde_json::from_reader(BufReader::new(json))?;
    if run != *previous {
        return Err(io::Error::other("another process has used the data directory since it was saved"));
    }
    into.restore(journal).then_some(()).ok_or(ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::journal::Query;

    #[test]
    fn the_first_format_is_restored() {
        let (journal, json) = (Journal::default(), include_str!("saved_journal/v1.json"));
        restore(&journal, json.as_bytes(), &LastRun("1798682354885 00b4cf3a\n".to_owned())).unwrap();
        let (socket, rooms) = ("AAAAcxovYQXZ3IuL24Tl".to_owned(), vec!["office".to_owned()]);
        let excerpt = journal.excerpt(&Query { namespace: "/".to_owned(), socket, rooms, ..Query::default() }).unwrap();
        let mut positions: Vec<u64> = excerpt.entries.iter().map(|entry| entry.position).collect();
        positions.sort_unstable();
        assert_eq!(positions, [2, 3, 4, 6, 7]);
        assert_eq!(journal.restored().of(excerpt.spans[0].source), 7);
    }
}
