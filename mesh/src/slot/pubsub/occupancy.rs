//! What the owner of a slot knows of its rooms as a whole: that somebody is in one, and that nobody is any more.
//!
//! Invariants:
//! - where nobody wants to hear, nothing is kept and nothing is compared;
//! - a change is told once, by whoever owns the slot then. A new owner does not know what the one before told: it may tell again
//!   that a room is occupied, and never learns of one that was left while the slot was on its way;
//! - interest of other nodes outlives their last member a little (`Limits::linger`), and ends with their link: who wants facts
//!   about people waits a moment before believing that a room is empty.

use std::collections::{BTreeMap, HashSet};

use crate::{room::RoomKey, slot::log::Book};

/// A change of a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// Somebody is in it, on some node.
    Occupied(RoomKey),
    /// Nobody is, as far as can be known.
    Vacated(RoomKey),
}

/// What was told, by slot, and what is to be told.
#[derive(Debug, Default)]
pub(crate) struct Occupancy {
    /// Without a listener, nothing is tracked.
    enabled: bool,
    occupied: BTreeMap<u16, HashSet<RoomKey>>,
    news: Vec<News>,
}

impl Occupancy {
    /// Tracks the rooms from now on.
    pub(crate) fn enabled() -> Occupancy {
        Occupancy { enabled: true, ..Occupancy::default() }
    }

    /// Takes the changes since the last call.
    pub(crate) fn take_news(&mut self) -> Vec<News> {
        std::mem::take(&mut self.news)
    }

    /// Compares a slot, in which interest has changed, with what was told.
    pub(crate) fn compare(&mut self, number: u16, book: &Book) {
        if !self.enabled {
            return;
        }
        let told = self.occupied.entry(number).or_default();
        let is_occupied = |room: &RoomKey| book.rooms.get(room).is_some_and(|room| room.is_occupied());
        for room in book.rooms.keys().filter(|room| is_occupied(room)) {
            if told.insert(room.clone()) {
                self.news.push(News::Occupied(room.clone()));
            }
        }
        told.retain(|room| {
            let stays = is_occupied(room);
            if !stays {
                self.news.push(News::Vacated(room.clone()));
            }
            stays
        });
        if told.is_empty() {
            self.occupied.remove(&number);
        }
    }
}
