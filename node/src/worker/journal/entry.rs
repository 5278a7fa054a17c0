//! The entries of a journal, and the queries for them. Nodes exchange these types as JSON.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::{
    formats::{base64_bytes, positions::Positions},
    runtime::clock,
    worker::{room_types::Types, rooms},
};

/// The `source` of journal entries from the HTTP API and the Redis bridge. They have no sequence number, so their
/// timestamp serves as their `position`.
pub(crate) const UNNUMBERED: u64 = 0;

/// The key of a worker in [`Positions`].
pub(crate) fn source_of(worker: &str) -> u64 {
    worker.as_bytes().try_into().map_or(UNNUMBERED, u64::from_be_bytes)
}

/// One operation on the sockets of a namespace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) source: u64,
    pub(crate) position: u64,
    /// When the node received it.
    pub(crate) time_us: u64,
    /// The node's names of the selected rooms. For `Emit` and `Park` this is the socket's id.
    pub(crate) rooms: Vec<String>,
    pub(crate) except: Vec<String>,
    #[serde(default, skip_serializing_if = "Types::is_empty")]
    pub(crate) types: Types,
    /// Only the source's own sockets are selected.
    pub(crate) local: bool,
    /// Whether this broadcast is also stored in a room's history. The flag is not serialized, so it is false in entries
    /// fetched from another node.
    #[serde(skip)]
    pub(crate) is_marker: bool,
    pub(crate) effect: Effect,
}

/// What an operation does to a socket that it selects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Effect {
    Broadcast(#[serde(with = "base64_bytes")] Bytes),
    /// Only the socket's node receives these, so each names the position of the one before it.
    Emit {
        previous: u64,
        #[serde(with = "base64_bytes")]
        frames: Bytes,
    },
    Join(Vec<String>),
    Leave(Vec<String>),
    Disconnect,
    Park(Park),
}

/// A worker's last report on a socket that has disconnected.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Park {
    /// The claim under which the worker had the session.
    pub(crate) claim: u64,
    /// The position of its last `Emit`.
    pub(crate) last: u64,
    /// The number of joins and leaves that the worker has sent.
    pub(crate) changes: u32,
    /// Empty if the session has ended.
    #[serde(with = "base64_bytes")]
    pub(crate) state: Bytes,
}

impl Park {
    /// Whether the worker has done more to the socket than a recovery has `assumed`.
    pub(crate) fn refutes(&self, assumed: &Park, has_ended: bool) -> bool {
        self.claim == assumed.claim && (has_ended || self.changes != assumed.changes || self.last > assumed.last)
    }
}

impl Entry {
    /// An unnumbered operation that has just arrived. Without `rooms` it selects the whole namespace.
    pub(crate) fn new(rooms: &[ByteString], except: &[ByteString], effect: Effect) -> Entry {
        let (rooms, time_us) = (if rooms.is_empty() { vec![String::new()] } else { names(rooms) }, clock::wall_us());
        let (except, types, local, is_marker) = (names(except), Types::default(), false, false);
        Entry { source: UNNUMBERED, position: time_us, time_us, rooms, except, types, local, is_marker, effect }
    }

    /// An estimate of the memory that the entry takes.
    pub(crate) fn bytes(&self) -> usize {
        let of_names = |names: &[String]| names.iter().map(|name| size_of::<String>() + name.len()).sum::<usize>();
        let effect = match &self.effect {
            Effect::Broadcast(frames) | Effect::Emit { frames, .. } => frames.len(),
            Effect::Join(rooms) | Effect::Leave(rooms) => of_names(rooms),
            Effect::Disconnect => 0,
            Effect::Park(park) => park.state.len(),
        };
        2 * size_of::<Entry>() + of_names(&self.rooms) + of_names(&self.except) + self.types.bytes() + effect
    }
}

/// The node's names for a worker's rooms.
pub(crate) fn names(rooms: &[ByteString]) -> Vec<String> {
    rooms.iter().map(|name| rooms::escape(name).into_owned()).collect()
}

/// A run of one worker's operations that a journal has without a gap.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) source: u64,
    pub(crate) after: u64,
    pub(crate) upto: u64,
    /// When the link ended.
    pub(crate) ended_us: Option<u64>,
}

/// Selects the entries that may concern one session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Query {
    pub(crate) namespace: String,
    pub(crate) socket: String,
    /// The rooms that a selected entry joins are searched too.
    pub(crate) rooms: Vec<String>,
    pub(crate) broadcasts_after: Positions,
    pub(crate) changes_after: Positions,
    pub(crate) emits_after: Positions,
}

/// One journal's reply to a [`Query`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Excerpt {
    /// From this time on the journal knows every worker, and has every unnumbered operation.
    pub(crate) since_us: u64,
    /// When the link to another node last came up. That node's earlier commands may not have arrived.
    pub(crate) peer_linked_us: u64,
    pub(crate) spans: Vec<Span>,
    /// In no order. An entry can be listed once for each of its rooms.
    #[serde(with = "shared")]
    pub(crate) entries: Vec<Arc<Entry>>,
}

impl Excerpt {
    /// Records that each source's entries up to its position may be missing.
    pub(super) fn exclude(&mut self, missing: &Positions) {
        self.since_us = self.since_us.max(missing.of(UNNUMBERED));
        for span in &mut self.spans {
            span.after = span.after.max(missing.of(span.source).min(span.upto));
        }
    }
}

/// Serializes entries as a list.
pub(super) mod shared {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{Arc, Entry};

    pub(crate) fn serialize<S: Serializer>(entries: &[Arc<Entry>], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(entries.iter().map(Arc::as_ref))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Arc<Entry>>, D::Error> {
        Ok(Vec::<Entry>::deserialize(deserializer)?.into_iter().map(Arc::new).collect())
    }
}
