//! The *newcomers* of a room: the sockets that have joined it before this shard's subscription was complete.
//!
//! Invariant: a newcomer receives no stored message without a marker until it has those from before the subscription.

use std::{collections::VecDeque, sync::Arc, time::Instant};

use mesh::{room::RoomKey, slot::Position, wire::message::Frame};

use crate::{
    formats::{
        conn_key::ConnKey,
        maps::{HashMap, OwnMap},
    },
    shard::socket_ref::SocketRef,
    worker::batch::JointReply,
};

/// The most bytes of live messages that wait for the newcomers of one room.
const WITHHELD_BYTES_MAX: usize = 4 << 20;
/// The number of recent leaves whose positions are kept.
const LEAVES_MAX: usize = 64;

pub(crate) struct Newcomer {
    pub(crate) socket: SocketRef,
    pub(crate) joined_us: u64,
    /// An awaited join ends only with the subscription.
    pub(crate) holds_replies: bool,
}

/// The newcomers of one room, oldest first.
pub(crate) struct Group {
    pub(crate) began: Instant,
    pub(crate) members: Vec<Newcomer>,
    pub(crate) withheld: Vec<Arc<Frame>>,
    withheld_bytes: usize,
}

impl Group {
    pub(crate) fn has_overflowed(&self) -> bool {
        self.withheld_bytes > WITHHELD_BYTES_MAX
    }
}

#[derive(Default)]
pub(crate) struct Newcomers {
    groups: HashMap<RoomKey, Group>,
    /// For each connection, the number of its joins that hold replies, and those replies.
    replies: OwnMap<ConnKey, (usize, Vec<Arc<JointReply>>)>,
    /// Times have a resolution of 1 ms, so without these a leave and a join could repeat a message.
    leaves: VecDeque<(RoomKey, Position)>,
}

impl Newcomers {
    pub(crate) fn of(&self, room: &RoomKey) -> Option<&Group> {
        self.groups.get(room)
    }

    /// Returns whether it is the room's first.
    pub(crate) fn insert(&mut self, room: &RoomKey, newcomer: Newcomer, now: Instant) -> bool {
        let is_first = !self.groups.contains_key(room);
        if newcomer.holds_replies {
            self.replies.entry(newcomer.socket.key).or_default().0 += 1;
        }
        let empty = Group { began: now, members: Vec::new(), withheld: Vec::new(), withheld_bytes: 0 };
        self.groups.entry(room.clone()).or_insert(empty).members.push(newcomer);
        is_first
    }

    pub(crate) fn remove(&mut self, room: &RoomKey, key: ConnKey) {
        let Some(group) = self.groups.get_mut(room) else { return };
        let removed = Vec::from_iter(group.members.extract_if(.., |member| member.socket.key == key));
        self.release_replies(&removed);
    }

    pub(crate) fn take(&mut self, room: &RoomKey) -> Option<Group> {
        self.groups.remove(room).inspect(|group| self.release_replies(&group.members))
    }

    /// Keeps a live message from its room's newcomers, until they have the earlier ones.
    pub(crate) fn withhold(&mut self, frame: &mut Arc<Frame>) {
        let Some(group) = self.groups.get_mut(&frame.room) else { return };
        group.withheld_bytes += size_of::<Frame>() + frame.payload.len();
        if !group.has_overflowed() {
            group.withheld.push(frame.clone());
        }
        Arc::make_mut(frame).except.extend(group.members.iter().map(|member| member.socket.socket.clone()));
    }

    /// Sends the reply to an awaited join, as soon as no join of the connection holds it.
    pub(crate) fn reply(&mut self, key: ConnKey, reply: Arc<JointReply>) {
        if let Some((_, held)) = self.replies.get_mut(&key) {
            held.push(reply);
        }
    }

    /// Records the position of a room that a socket leaves.
    pub(crate) fn note_leave(&mut self, room: &RoomKey, position: Position) {
        self.leaves.truncate(LEAVES_MAX - 1);
        self.leaves.push_front((room.clone(), position));
    }

    /// The offset up to which a room's messages are known to precede every present join.
    pub(crate) fn left_at(&self, room: &RoomKey, lineage: u64) -> u64 {
        self.leaves.iter().find(|(left, at)| at.lineage == lineage && left == room).map_or(0, |(_, at)| at.n)
    }

    fn release_replies(&mut self, members: &[Newcomer]) {
        for key in members.iter().filter(|member| member.holds_replies).map(|member| member.socket.key) {
            match self.replies.get_mut(&key) {
                Some((joins, _)) if *joins > 1 => *joins -= 1,
                Some(_) | None => drop(self.replies.remove(&key)),
            }
        }
    }
}
