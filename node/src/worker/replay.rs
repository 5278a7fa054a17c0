//! Which broadcasts are stored for a replay.
//!
//! A name is *active* while every node of the cluster has it in `replay.events`. A node without the setting gives its
//! clients no marked pid, so after their next reconnect they would receive again what was stored meanwhile.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::{config::Replay, formats::head::Head};

/// Why a named event is only delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unstored {
    OneSocket,
    SeveralRooms,
    Excepted,
    Local,
    Volatile,
    Acks,
}

impl Unstored {
    fn as_str(self) -> &'static str {
        match self {
            Unstored::OneSocket => "is sent to one socket",
            Unstored::SeveralRooms => "is sent to several rooms",
            Unstored::Excepted => "excepts more than its sender",
            Unstored::Local => "is local, or comes through the application's adapter",
            Unstored::Volatile => "is volatile",
            Unstored::Acks => "expects acks",
        }
    }
}

/// What all threads share about the names of `replay.events`. Each name is known by its index there.
#[derive(Debug, Default)]
pub(crate) struct ReplayNames {
    inactive: ArcSwap<Vec<usize>>,
    explained: Mutex<BTreeSet<(String, Unstored)>>,
    bulk_join: OnceLock<()>,
}

impl ReplayNames {
    /// Takes the `replay.events` of each other node.
    pub(crate) fn note_peers<'a>(&self, config: &Replay, peers: &(impl Iterator<Item = &'a Vec<String>> + Clone)) {
        let is_lacking = |index: &usize| peers.clone().any(|events| !events.contains(&config.events[*index]));
        let inactive = Arc::new(Vec::from_iter((0..config.events.len()).filter(is_lacking)));
        let before = self.inactive.swap(inactive.clone());
        for index in inactive.iter().filter(|index| !before.contains(index)) {
            tracing::warn!(
                "{:?} is not stored or replayed until all instances have it in --replay",
                config.events[*index]
            );
        }
    }

    pub(crate) fn is_active(&self, index: usize) -> bool {
        !self.inactive.load().contains(&index)
    }

    /// Whether the event in these WebSocket frames has an active name.
    pub(crate) fn selects(&self, config: &Replay, frames: &[u8]) -> bool {
        index_of(config, frames).is_some_and(|index| self.is_active(index))
    }

    /// Warns, once per node, that a socket gets replayed events only when its own process joins it to the room.
    pub(crate) fn explain_bulk_join(&self) {
        self.bulk_join.get_or_init(|| {
            tracing::warn!(
                "socketsJoin, or a join by another process, gives no replay: call socket.join or enter_room in the \
                 socket's own process"
            );
        });
    }

    /// Warns that the event `name` is not stored for a replay, once for each pair of name and reason.
    pub(crate) fn explain(&self, name: &str, why: Unstored) {
        if self.explained.lock().insert((name.to_owned(), why)) {
            tracing::warn!("{:?} is delivered but not stored for replay when it {}", name, why.as_str());
        }
    }
}

/// The index in `replay.events` of the event in these WebSocket frames.
pub(crate) fn index_of(config: &Replay, frames: &[u8]) -> Option<usize> {
    config.index_of(&Head::of_frames(frames).filter(|head| !head.is_ack)?.name())
}
