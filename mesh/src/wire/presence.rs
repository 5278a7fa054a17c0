//! The presence messages that nodes exchange inside [`Control::Presence`](super::message::Control::Presence).
//!
//! The invariants of `message` apply. Ids and bodies are UTF-8, which the receiver validates.

use bincode::{BorrowDecode, Encode};

/// A presence message about one room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum PresenceMessage<'a> {
    /// Subscriber → owner: a member on the sending node enters the presence list.
    Enter {
        /// The member's id.
        id: &'a [u8],
        /// The member's presence data, visible to other members.
        body: &'a [u8],
    },
    /// Subscriber → owner: a member on the sending node leaves the presence list.
    Depart {
        /// The member's id.
        id: &'a [u8],
    },
    /// Owner → subscriber: a change to the presence list.
    Change {
        /// Rises by one per change of the room.
        seq: u64,
        /// The member's node.
        node: u16,
        /// The member's id.
        id: &'a [u8],
        /// The member's presence data; `None` if it left.
        body: Option<&'a [u8]>,
    },
    /// Owner → subscriber: the presence list is full, so this member was refused.
    Crowded {
        /// The member's id.
        id: &'a [u8],
    },
    /// Subscriber → owner: all members on the sending node, in parts.
    Mine {
        /// One part of the member list.
        part: Part<'a>,
    },
    /// Owner → subscriber, in reply: all members of the room, in parts.
    List {
        /// The sequence number of the newest change that the list includes.
        seq: u64,
        /// One part of the member list.
        part: Part<'a>,
    },
    /// Subscriber → previous owner: the sender now reports its members of the room to another owner.
    Elsewhere,
}

/// One part of a member list that is sent in several messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub struct Part<'a> {
    /// This is the first part of the list.
    pub first: bool,
    /// This is the last part of the list.
    pub last: bool,
    /// The encoded members of this part.
    pub members: &'a [u8],
}
