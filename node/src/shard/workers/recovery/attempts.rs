//! The recoveries that are in progress on a shard.
//!
//! A recovering client has no socket yet. Its attempt *watches* the session's rooms instead: it collects their stored
//! messages, and counts as a member for the order of the workers' operations.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use bytestring::ByteString;
use mesh::{room::RoomKey, wire::message::Frame};
use protocol::socketio::Encoded;
use tokio::sync::oneshot;

use crate::{
    formats::conn_key::{ConnKey, OwnMap},
    metrics::RecoveryResult,
    shard::{
        recovery::{Claimant, MISSED_BYTES_MAX, SessionId, missed::ClaimedSession},
        socket_ref::SocketRef,
    },
    worker::journal::Excerpt,
};

/// A session that an attempt holds.
pub(crate) struct Taken {
    pub(crate) id: SessionId,
    pub(crate) session: ClaimedSession,
    /// The excerpts of other nodes that the replay needs.
    pub(crate) remote: Vec<Excerpt>,
}

/// One recovery, from the client's CONNECT to the worker's reply.
pub(crate) struct Attempt {
    pub(crate) claimant: Claimant,
    pub(crate) connect: Encoded,
    /// Present once this node holds the session.
    pub(crate) taken: Option<Taken>,
    /// The rooms with which the socket was sent to the worker.
    pub(crate) offered: Vec<ByteString>,
    /// Receives the user that the worker's middleware finds for the client.
    pub(crate) verifying: Option<oneshot::Sender<Option<ByteString>>>,
    /// The middleware has run once for this CONNECT already.
    pub(crate) was_verified: bool,
    /// The stored messages of each watched room, by offset.
    frames: HashMap<RoomKey, BTreeMap<u64, Arc<Frame>>>,
    bytes: usize,
    failure: Option<RecoveryResult>,
}

impl Attempt {
    pub(crate) fn rooms(&self) -> impl Iterator<Item = &RoomKey> {
        self.frames.keys()
    }

    pub(crate) fn watches(&self, room: &RoomKey) -> bool {
        self.frames.contains_key(room)
    }

    /// Each room's messages before the offset that `first_live` gives for it.
    pub(crate) fn frames(
        &self,
        first_live: impl Fn(&RoomKey) -> Option<u64>,
    ) -> Result<Vec<Vec<Arc<Frame>>>, RecoveryResult> {
        let past = |(room, frames): (&RoomKey, &BTreeMap<u64, Arc<Frame>>)| {
            frames.range(..first_live(room).unwrap_or(u64::MAX)).map(|(_, frame)| frame.clone()).collect()
        };
        self.failure.map_or_else(|| Ok(self.frames.iter().map(past).collect()), Err)
    }

    fn add(&mut self, frame: &Arc<Frame>) {
        self.bytes += size_of::<Frame>() + frame.payload.len();
        // The client's own messages are among them, and do not count as missed.
        if self.bytes > 2 * MISSED_BYTES_MAX {
            self.failure = Some(RecoveryResult::TooMuch);
        } else if let Some(frames) = self.frames.get_mut(&frame.room) {
            frames.insert(frame.n, frame.clone());
        }
    }
}

/// The attempts of one shard. A connection has at most one in each namespace.
#[derive(Default)]
pub(crate) struct Attempts {
    attempts: OwnMap<ConnKey, Vec<Attempt>>,
    watchers: HashMap<RoomKey, foldhash::HashSet<ConnKey>>,
}

impl Attempts {
    pub(crate) fn insert(&mut self, claimant: Claimant, connect: Encoded) {
        let (taken, offered, verifying, was_verified, frames, bytes, failure) = Default::default();
        let own = self.attempts.entry(claimant.socket.key).or_default();
        own.reserve_exact(1);
        own.push(Attempt { claimant, connect, taken, offered, verifying, was_verified, frames, bytes, failure });
    }

    pub(crate) fn get(&self, socket: &SocketRef) -> Option<&Attempt> {
        self.attempts.get(&socket.key)?.iter().find(|it| it.claimant.socket.socket == socket.socket)
    }

    pub(crate) fn get_mut(&mut self, socket: &SocketRef) -> Option<&mut Attempt> {
        self.attempts.get_mut(&socket.key)?.iter_mut().find(|it| it.claimant.socket.socket == socket.socket)
    }

    pub(crate) fn in_namespace(&self, key: ConnKey, namespace: &str) -> Option<&Attempt> {
        self.attempts.get(&key)?.iter().find(|it| it.claimant.socket.namespace == namespace)
    }

    pub(crate) fn of_connection(&self, key: ConnKey) -> impl Iterator<Item = &SocketRef> {
        self.attempts.get(&key).into_iter().flatten().map(|attempt| &attempt.claimant.socket)
    }

    /// The connection whose attempt holds the session of this socket under a claim before `claim`.
    pub(crate) fn holder_of(&self, socket: &str, claim: u64) -> Option<ConnKey> {
        let holds = |it: &&Attempt| {
            it.taken
                .as_ref()
                .is_some_and(|Taken { session, .. }| session.query().socket == socket && session.claim() < claim)
        };
        Some(self.attempts.values().flatten().find(holds)?.claimant.socket.key)
    }

    pub(crate) fn remove(&mut self, socket: &SocketRef) -> Option<Attempt> {
        let own = self.attempts.get_mut(&socket.key)?;
        let attempt = own.swap_remove(own.iter().position(|it| it.claimant.socket.socket == socket.socket)?);
        if own.is_empty() {
            self.attempts.remove(&socket.key);
        }
        for room in attempt.rooms() {
            if self.watchers.get_mut(room).is_some_and(|keys| keys.remove(&socket.key) && keys.is_empty()) {
                self.watchers.remove(room);
            }
        }
        Some(attempt)
    }

    pub(crate) fn watch(&mut self, socket: &SocketRef, room: &RoomKey) {
        if let Some(attempt) = self.get_mut(socket) {
            attempt.frames.insert(room.clone(), BTreeMap::new());
            self.watchers.entry(room.clone()).or_default().insert(socket.key);
        }
    }

    pub(crate) fn watchers(&self, room: &RoomKey) -> impl Iterator<Item = ConnKey> + use<'_> {
        self.watchers.get(room).into_iter().flatten().copied()
    }

    /// Adds the messages that an attempt has read from a room's history.
    pub(crate) fn add_history(&mut self, socket: &SocketRef, frames: &[Arc<Frame>]) {
        if let Some(attempt) = self.get_mut(socket) {
            frames.iter().for_each(|frame| attempt.add(frame));
        }
    }

    /// Adds a message that has reached the shard to the attempts that watch its room.
    pub(crate) fn copy_frame(&mut self, frame: &Arc<Frame>) {
        self.for_each_watcher(&frame.room, |attempt| attempt.add(frame));
    }

    pub(crate) fn note_gap(&mut self, room: &RoomKey) {
        self.for_each_watcher(room, |attempt| attempt.failure = Some(RecoveryResult::Lineage));
    }

    fn for_each_watcher(&mut self, room: &RoomKey, update: impl Fn(&mut Attempt)) {
        for key in self.watchers.get(room).into_iter().flatten() {
            self.attempts.get_mut(key).into_iter().flatten().filter(|attempt| attempt.watches(room)).for_each(&update);
        }
    }
}
