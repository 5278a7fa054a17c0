//! The recoveries that are in progress on a shard.
//!
//! A recovering client has no socket yet. Its attempt *watches* the session's rooms instead: it collects their stored
//! messages, and counts as a member for the order of the workers' operations.

use std::sync::Arc;

use mesh::{room::RoomKey, wire::message::Frame};

use super::attempt::Attempt;
use crate::{
    formats::{
        conn_key::ConnKey,
        maps::{HashMap, OwnMap, OwnSet},
    },
    shard::socket_ref::SocketRef,
};

/// The attempts of one shard. A connection has at most one in each namespace.
#[derive(Default)]
pub(crate) struct Attempts {
    attempts: OwnMap<ConnKey, Vec<Attempt>>,
    watchers: HashMap<RoomKey, OwnSet<ConnKey>>,
}

impl Attempts {
    pub(super) fn insert(&mut self, attempt: Attempt) {
        let own = self.attempts.entry(attempt.socket().key).or_default();
        own.reserve_exact(1);
        own.push(attempt);
    }

    pub(crate) fn get(&self, socket: &SocketRef) -> Option<&Attempt> {
        self.attempts.get(&socket.key)?.iter().find(|it| it.socket().socket == socket.socket)
    }

    pub(crate) fn get_mut(&mut self, socket: &SocketRef) -> Option<&mut Attempt> {
        self.attempts.get_mut(&socket.key)?.iter_mut().find(|it| it.socket().socket == socket.socket)
    }

    pub(crate) fn in_namespace(&self, key: ConnKey, namespace: &str) -> Option<&Attempt> {
        self.attempts.get(&key)?.iter().find(|it| it.socket().namespace == namespace)
    }

    pub(crate) fn of_connection(&self, key: ConnKey) -> impl Iterator<Item = &SocketRef> {
        self.attempts.get(&key).into_iter().flatten().map(Attempt::socket)
    }

    /// The connection whose attempt holds the session of this socket under a claim before `claim`.
    pub(crate) fn holder_of(&self, socket: &str, claim: u64) -> Option<ConnKey> {
        Some(self.attempts.values().flatten().find(|it| it.holds(socket, claim))?.socket().key)
    }

    pub(crate) fn remove(&mut self, socket: &SocketRef) -> Option<Attempt> {
        let own = self.attempts.get_mut(&socket.key)?;
        let attempt = own.swap_remove(own.iter().position(|it| it.socket().socket == socket.socket)?);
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
            attempt.watch(room.clone());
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
        self.for_each_watcher(room, Attempt::note_gap);
    }

    fn for_each_watcher(&mut self, room: &RoomKey, update: impl Fn(&mut Attempt)) {
        for key in self.watchers.get(room).into_iter().flatten() {
            self.attempts.get_mut(key).into_iter().flatten().filter(|attempt| attempt.watches(room)).for_each(&update);
        }
    }
}
