//! Replicates and saves the table of the retained events that a failed write has left outdated.
//!
//! Invariants:
//! - The table changes while the disk fails, so no write of its file blocks the thread that serves the probes.
//! - The file is created at the start with spare room, so that it can be rewritten in place on a full disk.

use std::{fs, io, sync::Arc, time::Duration};

use tokio::{task::spawn_blocking, time::timeout};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    config::StoreKind,
    files::durable,
    logging::log_limit::warn_limited,
    runtime::time::sleep,
    shard::context::Context,
    state::{
        NodeState, anti_entropy,
        peer_call::json,
        replicated_set::{self, ReplicatedSet},
    },
    worker::retained::outdated::{Entry, Outdated},
};

/// The file has spaces after its content, for at least this many further bytes.
const SPARE_BYTES: usize = 64 << 10;
/// The most bytes of one entry in JSON.
const ENTRY_BYTES: usize = 44;
/// The shortest time between two writes of the file.
const SAVE_PAUSE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(1);

/// A node's table of outdated retained events, as a replicated set.
pub(crate) struct OutdatedValues<'a>(pub(crate) &'a NodeState);

impl OutdatedValues<'_> {
    fn table(&self) -> &Outdated {
        self.0.workers.retained_names().outdated()
    }

    /// Writes the file, in place if it cannot be replaced. If only a part of the table fits there, the file ends the
    /// older values of other rooms too, and this fails. This blocks.
    fn save(&self) -> io::Result<()> {
        let file = replicated_set::file(&self.0.settings().config.store.dir, Self::KIND);
        let all = self.all();
        let mut content = json(&all);
        content.resize(content.len() + SPARE_BYTES, b' ');
        let Err(error) = durable::replace(&file, &content) else { return Ok(()) };
        let length = fs::metadata(&file).map_or(0, |file| usize::try_from(file.len()).unwrap_or(0));
        let count = (length / ENTRY_BYTES).saturating_sub(2);
        let is_written = durable::overwrite(&file, &json(&self.table().entries(count))).is_ok();
        if is_written && all.len() <= count { Ok(()) } else { Err(error) }
    }
}

impl ReplicatedSet for OutdatedValues<'_> {
    type Entry = Entry;

    const KIND: &'static str = "outdated-values";

    fn merge(&self, entries: Vec<Entry>) -> bool {
        self.table().merge(entries);
        true
    }

    fn all(&self) -> Vec<Entry> {
        self.table().entries(usize::MAX)
    }

    fn digest(&self) -> u64 {
        self.all().iter().fold(0, |all, (key, time_us)| all ^ xxh3_64_with_seed(&time_us.to_be_bytes(), *key))
    }

    fn is_enabled(&self) -> bool {
        !self.0.settings().config.replay.retain.is_empty()
    }
}

/// Keeps the table equal to those of the peers, and its file current. Never returns.
pub(crate) async fn watch(context: &Arc<Context>) {
    let set = OutdatedValues(context);
    if !set.is_enabled() {
        return std::future::pending().await;
    }
    let save = async {
        while context.settings().config.store.kind == StoreKind::Sled {
            let node = context.clone();
            if let Ok(Err(error)) = spawn_blocking(move || OutdatedValues(&node).save()).await {
                warn_limited!(%error, "cannot save which retained events are outdated; a restart may send older values");
                _ = timeout(RETRY, set.table().changed()).await;
            } else {
                set.table().changed().await;
            }
            sleep(SAVE_PAUSE).await;
        }
    };
    tokio::join!(save, anti_entropy::replicate(context, &set));
}
