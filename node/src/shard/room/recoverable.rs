//! A room's members that use connection state recovery, and the messages queued for them.
//!
//! These members share no log, because each event ends with the recovery token of its recipient.
//!
//! Invariants:
//! - A member receives the queued messages in order, each once, starting with the first one queued after its join.
//! - A message reaches all members in one batch. Presence notices alone are delivered to a few members at a time.

use bytes::Bytes;
use bytestring::ByteString;
use indexmap::{IndexMap, map::Entry};
use mesh::slot::Position;

use super::Encoding;
use crate::formats::conn_key::ConnKey;

/// A message or presence notice queued for recoverable members.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuedMessage {
    /// The message's position in the room, or `None` if it is unordered.
    pub(crate) at: Option<Position>,
    /// For a worker's message, the worker's key in recovery tokens and the message's position there.
    pub(crate) source: Option<(u64, u64)>,
    pub(crate) payload: Bytes,
    /// The socket ids and rooms that must not receive the message.
    pub(crate) except: Vec<ByteString>,
    /// Whether the message is dropped for a member whose queue is full.
    pub(crate) volatile: bool,
    /// Whether this is a presence notice, which only members with presence receive.
    pub(crate) is_presence: bool,
}

impl QueuedMessage {
    /// Whether a member that requested positions receives `room:position` before this message.
    pub(crate) fn has_position(&self) -> bool {
        self.at.is_some() || self.volatile
    }
}

/// A recoverable member, and the index of the first message that it has not received.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recipient {
    pub(crate) encoding: Encoding,
    pub(crate) next: usize,
}

/// Messages, and the members that the caller must deliver them to. `Recipient::next` is an index into `messages`.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) messages: Vec<QueuedMessage>,
    pub(crate) members: Vec<(ConnKey, Recipient)>,
}

/// The recoverable members of one room.
#[derive(Debug, Default)]
pub(crate) struct RecoverableMembers {
    members: IndexMap<ConnKey, Recipient>,
    queue: Vec<QueuedMessage>,
    /// The total size of the payloads in `queue`.
    bytes: usize,
    /// Whether `queue` holds anything but presence notices.
    has_message: bool,
    /// The length of the prefix of `queue` that must be delivered without further delay.
    due: usize,
    /// The index in `members` at which the current pass continues.
    round_index: usize,
    /// Whether the room is in the queue of rooms to serve.
    queued: bool,
}

impl RecoverableMembers {
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = &ConnKey> {
        self.members.keys()
    }

    pub(super) fn encoding_of(&self, member: &ConnKey) -> Option<Encoding> {
        self.members.get(member).map(|recipient| recipient.encoding)
    }

    /// Whether the queue has messages that this member has not received.
    pub(super) fn holds_for(&self, member: &ConnKey) -> bool {
        !self.queue.is_empty() && self.members.get(member).is_some_and(|recipient| recipient.next < self.queue.len())
    }

    /// Adds a member, or adds options to an existing one. Returns whether it is new.
    pub(super) fn insert(&mut self, member: ConnKey, encoding: Encoding) -> bool {
        // The room of a socket's id never has a second member.
        self.members.reserve_exact(usize::from(self.members.is_empty()));
        match self.members.entry(member) {
            Entry::Occupied(mut entry) => {
                entry.get_mut().encoding = encoding.with_options_of(entry.get().encoding);
                false
            }
            Entry::Vacant(entry) => {
                entry.insert(Recipient { encoding, next: self.queue.len() });
                true
            }
        }
    }

    /// Removes a member, and returns whether it was one.
    pub(super) fn remove(&mut self, member: &ConnKey) -> bool {
        self.members.swap_remove(member).is_some()
    }

    /// Queues a message. It is not delivered by itself before `mark_due`.
    pub(super) fn push(&mut self, message: QueuedMessage) {
        self.has_message |= !message.is_presence;
        self.bytes += message.payload.len();
        self.queue.push(message);
    }

    /// Makes everything in the queue due. Returns whether the caller must queue the room to be served.
    pub(super) fn mark_due(&mut self) -> bool {
        self.due = self.queue.len();
        self.due > 0 && !std::mem::replace(&mut self.queued, true)
    }

    /// Called after the room was dequeued and served. Returns whether it must be queued again.
    pub(super) fn requeue(&mut self) -> bool {
        self.queued = self.due > 0;
        self.queued
    }

    /// The size of the queue in bytes if it holds only presence notices.
    pub(crate) fn notice_bytes(&self) -> Option<usize> {
        (!self.has_message).then_some(self.bytes)
    }

    /// Takes the whole queue, for all members.
    pub(crate) fn take_all(&mut self) -> Batch {
        let end = self.queue.len();
        if end == 0 {
            return Batch::default();
        }
        let behind = self.members.iter().filter(|(_, recipient)| recipient.next < end);
        let members = behind.map(|(key, recipient)| (*key, *recipient)).collect();
        self.members.values_mut().for_each(|recipient| recipient.next = 0);
        (self.bytes, self.has_message, self.due, self.round_index) = (0, false, 0, 0);
        Batch { messages: std::mem::take(&mut self.queue), members }
    }

    /// Takes what these members have not received.
    pub(crate) fn take_members(&mut self, keys: &[ConnKey]) -> Batch {
        let end = self.queue.len();
        let take = |key: &ConnKey| {
            let recipient = self.members.get_mut(key)?;
            Some((*key, std::mem::replace(recipient, Recipient { next: end, ..*recipient })))
        };
        let mut members: Vec<_> = keys.iter().filter_map(take).collect();
        let from = members.iter().map(|(_, recipient)| recipient.next).min().unwrap_or(end);
        members.iter_mut().for_each(|(_, recipient)| recipient.next -= from);
        Batch { messages: self.queue[from..].to_vec(), members }
    }

    /// Takes what the next `limit` members of the current pass have not received.
    pub(crate) fn take_next(&mut self, limit: usize) -> Batch {
        let (end, mut members) = (self.queue.len(), Vec::new());
        while members.len() < limit
            && let Some((key, recipient)) = self.members.get_index_mut(self.round_index)
        {
            self.round_index += 1;
            let next = std::mem::replace(&mut recipient.next, end);
            if next < end {
                members.push((*key, Recipient { next, ..*recipient }));
            }
        }
        let batch = Batch { messages: self.queue.clone(), members };
        if self.round_index >= self.members.len() {
            self.end_round();
        }
        batch
    }

    /// Discards the messages that every member has received.
    fn end_round(&mut self) {
        let received = self.members.values().map(|recipient| recipient.next).min().unwrap_or(self.queue.len());
        self.members.values_mut().for_each(|recipient| recipient.next -= received);
        self.bytes -= self.queue.drain(..received).map(|message| message.payload.len()).sum::<usize>();
        (self.due, self.round_index) = (self.due.saturating_sub(received), 0);
    }
}
