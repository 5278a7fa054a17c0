//! Hides an instance's old stored events from clients while other instances may have erased them during its downtime.
//!
//! `knowledge` decides whether an erasure may have been missed, and `app::stale_disk` exchanges it with the peers.
//!
//! Invariant: withheld events stay stored, replicated and erasable. Only clients cannot read them.

mod knowledge;

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub(crate) use self::knowledge::Knowledge;
use self::knowledge::Peers;
use super::peer_call::json;
use crate::{
    config::{NodeConfig, StoreKind},
    files::durable,
    logging::log_limit::warn_limited,
};

/// The name of the request with which two nodes exchange their [`Knowledge`] of erasures that a disk may have missed.
pub(crate) const KIND: &str = "missed-erasures";
const FILE: &str = "peers.json";

/// The content of `peers.json`, from which the next start learns whether it may have missed erasures of stored events.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    knowledge: Knowledge,
    #[serde(flatten)]
    peers: Peers,
}

/// Node-wide state for hiding old stored events that other nodes may have erased while this node was down.
#[derive(Debug)]
pub(crate) struct Withheld {
    knowledge: Mutex<Knowledge>,
    /// Events stored before this time are hidden from clients. Only [`Withheld::lift`] lowers it, even if fewer
    /// events are suspect meanwhile.
    before_ms: AtomicU64,
    file: Option<PathBuf>,
    peers: Mutex<Peers>,
    saved: Mutex<Option<Record>>,
    request: Notify,
}

impl Withheld {
    /// Loads what the previous process saved about its peers, and decides whether old events must be hidden. A missing
    /// or damaged file counts as a first start.
    pub(crate) fn open(config: &NodeConfig, now_ms: u64) -> Withheld {
        let has_disk = config.has_application() && config.store.kind == StoreKind::Sled;
        let file = has_disk.then(|| config.store.dir.join(FILE)).filter(|file| config.has_mesh() || file.exists());
        let saved = file.as_ref().and_then(|file| serde_json::from_slice(&fs::read(file).ok()?).ok());
        let resume = |Record { knowledge, peers }| knowledge.after_restart(config.cluster.ordinal, &peers, now_ms);
        let mut knowledge = saved.map_or(Knowledge::new(now_ms), resume);
        if !config.has_history() && config.earlier_ttl().is_zero() {
            knowledge.dismiss_doubt();
        }
        let before_ms = knowledge.doubts_before_ms().unwrap_or(0).into();
        Withheld {
            knowledge: knowledge.into(),
            before_ms,
            file,
            peers: Mutex::default(),
            saved: Mutex::default(),
            request: Notify::new(),
        }
    }

    /// The time before which stored events are hidden from clients, in Unix milliseconds; 0 if none are.
    pub(crate) fn before_ms(&self) -> u64 {
        self.before_ms.load(Relaxed)
    }

    /// Whether this node must track missed erasures itself, because it has a store on disk or hides events. Otherwise
    /// it only replies to its peers.
    pub(crate) fn is_needed(&self) -> bool {
        self.file.is_some() || self.before_ms() > 0
    }

    pub(crate) fn knowledge(&self) -> Knowledge {
        self.knowledge.lock().clone()
    }

    pub(crate) fn merge(&self, peer: Knowledge) {
        let mut knowledge = self.knowledge.lock();
        knowledge.merge(peer);
        if let Some(before_ms) = knowledge.doubts_before_ms() {
            self.before_ms.fetch_max(before_ms, Relaxed);
        }
    }

    /// Handles a peer's request: merges what the peer knows about erasures that a disk may have missed, and returns the
    /// merged `Knowledge` as the reply.
    pub(crate) fn reply(&self, request: &[u8]) -> Option<Vec<u8>> {
        self.merge(serde_json::from_slice(request).ok()?);
        self.request.notify_one();
        Some(json(&self.knowledge()))
    }

    /// Completes after a peer has sent this node what it knows about missed erasures of stored events. Cancel safe.
    pub(crate) async fn requested(&self) {
        self.request.notified().await;
    }

    /// Assumes from now on that this node has missed no erasure of stored events, although no peer has confirmed that.
    pub(crate) fn dismiss_doubt(&self) {
        self.knowledge.lock().dismiss_doubt();
    }

    /// Makes those hidden events readable again whose erasure cannot have been missed. Returns whether that revealed
    /// any.
    pub(crate) fn lift(&self) -> bool {
        let knowledge = self.knowledge.lock();
        let before_ms = knowledge.doubts_before_ms().unwrap_or(0);
        self.before_ms.swap(before_ms, Relaxed) > before_ms
    }

    /// Explains to an operator why old events are hidden from clients. `None` if none are.
    pub(crate) fn describe(&self) -> Option<String> {
        let missing = Vec::from_iter(self.knowledge.lock().missing().map(u16::to_string)).join(", ");
        if missing.is_empty() {
            return (self.before_ms() > 0).then(|| "old events are withheld while the disks are compared".to_owned());
        }
        Some(format!(
            "old events are withheld, because instances that may have erased them are absent (numbers {missing}): \
             start those, or run `starling bootstrap` if they are lost"
        ))
    }

    /// Records the peers that run, while this node is not draining.
    pub(crate) fn note_peers(&self, running: BTreeSet<u16>) {
        self.peers.lock().running = running;
    }

    /// Records the peers that still serve at the end of this node's drain.
    pub(crate) fn note_drained(&self, serving: BTreeSet<u16>) {
        let mut peers = self.peers.lock();
        peers.before_drain = std::mem::replace(&mut peers.running, serving);
    }

    /// Whether this node has peers, or had some when its drain began.
    pub(crate) fn had_peers(&self) -> bool {
        *self.peers.lock() != Peers::default()
    }

    /// Whether [`Withheld::save`] has anything to write.
    pub(crate) fn is_unsaved(&self) -> bool {
        self.file.is_some() && self.saved.lock().as_ref() != Some(&self.record())
    }

    fn record(&self) -> Record {
        let knowledge = self.knowledge();
        Record { knowledge, peers: self.peers.lock().clone() }
    }

    /// Saves, for the next start, what this node knows about missed erasures and about its peers. Does nothing if
    /// neither has changed. This blocks.
    pub(crate) fn save(&self) {
        let mut saved = self.saved.lock();
        let record = self.record();
        let Some(file) = self.file.as_ref().filter(|_| saved.as_ref() != Some(&record)) else { return };
        match durable::replace_or_overwrite(file, &json(&record)) {
            Ok(()) => *saved = Some(record),
            Err(error) => {
                warn_limited!(%error, "cannot write {FILE}; a restart may show events that others have erased");
            }
        }
    }
}
