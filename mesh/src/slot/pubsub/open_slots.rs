//! The slots that are open on this shard. The node owns each of them, or subscribes to its rooms at the owner.
//!
//! Invariant: a slot in which this node has the owner's role is open as [`Slot::Owner`].

use std::collections::BTreeMap;

use super::subscriber::{Followed, Follower};
use crate::{room::RoomKey, slot::log::Book};

/// An open slot.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "every message looks one up: a way further costs more than the room")]
pub(crate) enum Slot {
    Owner(Book),
    Follower(Follower),
}

/// The open slots of one shard, by number.
#[derive(Debug, Default)]
pub(crate) struct OpenSlots(BTreeMap<u16, Slot>);

impl OpenSlots {
    pub(crate) fn get(&self, number: u16) -> Option<&Slot> {
        self.0.get(&number)
    }

    pub(crate) fn get_mut(&mut self, number: u16) -> Option<&mut Slot> {
        self.0.get_mut(&number)
    }

    /// The slot; one that is not open yet opens without a known owner.
    pub(crate) fn entry(&mut self, number: u16) -> &mut Slot {
        self.0.entry(number).or_insert_with(|| Slot::Follower(Follower::new(None)))
    }

    pub(crate) fn insert(&mut self, number: u16, slot: Slot) {
        self.0.insert(number, slot);
    }

    pub(crate) fn remove(&mut self, number: u16) -> Option<Slot> {
        self.0.remove(&number)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&u16, &Slot)> {
        self.0.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&u16, &mut Slot)> {
        self.0.iter_mut()
    }

    pub(crate) fn is_owned(&self, number: u16) -> bool {
        self.book(number).is_some()
    }

    /// The log of a slot that this node owns.
    pub(crate) fn book(&self, number: u16) -> Option<&Book> {
        match self.get(number)? {
            Slot::Owner(book) => Some(book),
            Slot::Follower(_) => None,
        }
    }

    pub(crate) fn book_mut(&mut self, number: u16) -> Option<&mut Book> {
        match self.get_mut(number)? {
            Slot::Owner(book) => Some(book),
            Slot::Follower(_) => None,
        }
    }

    /// The logs of all slots that this node owns.
    pub(crate) fn books(&self) -> impl Iterator<Item = (u16, &Book)> {
        self.iter().filter_map(|(number, slot)| match slot {
            Slot::Owner(book) => Some((*number, book)),
            Slot::Follower(_) => None,
        })
    }

    /// The subscriptions in a slot that another node owns.
    pub(crate) fn follower(&self, number: u16) -> Option<&Follower> {
        match self.get(number)? {
            Slot::Follower(follower) => Some(follower),
            Slot::Owner(_) => None,
        }
    }

    pub(crate) fn follower_mut(&mut self, number: u16) -> Option<&mut Follower> {
        match self.get_mut(number)? {
            Slot::Follower(follower) => Some(follower),
            Slot::Owner(_) => None,
        }
    }

    /// The subscriptions in all slots that other nodes own.
    pub(crate) fn followers(&self) -> impl Iterator<Item = (u16, &Follower)> {
        self.iter().filter_map(|(number, slot)| match slot {
            Slot::Follower(follower) => Some((*number, follower)),
            Slot::Owner(_) => None,
        })
    }

    /// The subscription to a room.
    pub(crate) fn followed(&mut self, room: &RoomKey) -> Option<&mut Followed> {
        self.follower_mut(room.slot())?.rooms.get_mut(room)
    }
}
