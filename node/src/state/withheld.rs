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
use super::{peer_call::json, replicated_set};
use crate::{
    config::{NodeConfig, StoreKind},
    logging::log_limit::warn_limited,
};

/// The name of the request with which two nodes exchange their [`Knowledge`] of erasures that a disk may have missed.
pub(crate) const KIND: &str = "missed-erasures";
const FILE: &str = "peers.json";

/// The content of `peers.json`, from which the next start learns whether it may have missed erasures of stored events.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    knowledge: Knowledge,
    /// The ordinals of the peers that were running when this was saved, and so may accept erasures after this process
    /// ends.
    running: BTreeSet<u16>,
}

/// Node-wide state for hiding old stored events that other nodes may have erased while this node was down.
#[derive(Debug)]
pub(crate) struct Withheld {
    knowledge: Mutex<Knowledge>,
    /// Events stored before this time are hidden from clients. It stays set until [`Withheld::lift`], even if no
    /// erasure is suspected any more.
    before_ms: AtomicU64,
    file: Option<PathBuf>,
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
        let resume = |Record { knowledge, running }| {
            Knowledge::after_restart(knowledge, config.cluster.ordinal, &running, now_ms)
        };
        let mut knowledge = saved.map_or(Knowledge::new(now_ms), resume);
        if !config.has_history() && config.earlier_ttl().is_zero() {
            knowledge.dismiss_doubt();
        }
        let before_ms = knowledge.doubts_before_ms().unwrap_or(0).into();
        Withheld { knowledge: knowledge.into(), before_ms, file, saved: Mutex::default(), request: Notify::new() }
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
            self.before_ms.store(before_ms, Relaxed);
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

    /// Makes the hidden events readable again, unless an erasure may still have been missed. Returns whether that
    /// revealed any.
    pub(crate) fn lift(&self) -> bool {
        let knowledge = self.knowledge.lock();
        knowledge.doubts_before_ms().is_none() && self.before_ms.swap(0, Relaxed) > 0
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

    /// Saves, for the next start, what this node knows about missed erasures and which peers are `running`. Does
    /// nothing if neither has changed. This blocks.
    pub(crate) fn save(&self, running: BTreeSet<u16>) {
        let (record, mut saved) = (Record { knowledge: self.knowledge(), running }, self.saved.lock());
        let Some(file) = self.file.as_ref().filter(|_| saved.as_ref() != Some(&record)) else { return };
        match replicated_set::write(&record, file) {
            Ok(()) => *saved = Some(record),
            Err(error) => {
                warn_limited!(%error, "cannot write {FILE}; a restart may show events that others have erased");
            }
        }
    }
}
