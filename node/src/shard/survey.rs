//! A query for the users in a room, while it is at the shards of one node. `room_users` starts it.

mod part;

use mesh::room::RoomKey;
use parking_lot::Mutex;

pub(crate) use self::part::{Entry, Part, Wanted, summary};

/// Receives the merged parts of all shards.
pub(crate) type Finish = Box<dyn FnOnce(Part) + Send + Sync>;

/// A query that every shard adds its part to. It finishes when the last shard drops it.
pub(crate) struct Survey {
    room: RoomKey,
    wanted: Wanted,
    parts: Mutex<Vec<Part>>,
    finish: Option<Finish>,
}

impl Survey {
    pub(crate) fn new(room: RoomKey, wanted: Wanted, finish: Finish) -> Survey {
        Survey { room, wanted, parts: Mutex::default(), finish: Some(finish) }
    }

    pub(crate) fn room(&self) -> &RoomKey {
        &self.room
    }

    pub(crate) fn wanted(&self) -> &Wanted {
        &self.wanted
    }

    pub(crate) fn add(&self, part: Part) {
        self.parts.lock().push(part);
    }
}

impl Drop for Survey {
    fn drop(&mut self) {
        let parts = std::mem::take(self.parts.get_mut());
        if let Some(finish) = self.finish.take() {
            finish(Part::merge(parts.into_iter(), &self.wanted));
        }
    }
}
