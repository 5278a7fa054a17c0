//! What a token lets its client do, besides what the configuration lets everybody do.
//!
//! Invariants: a capability adds and never takes away; a room that is somebody else's own is named by a pattern that itself
//! begins with `user:`, as in the configuration.

use serde::Deserialize;

use super::{Action, USER_ROOM};
use crate::{
    config::pattern::{Fit, Pattern},
    util::envelope::Name,
};

/// Rooms, and what may be done in them.
#[derive(Debug, Deserialize)]
#[serde(from = "Written")]
pub struct Capability {
    rooms: String,
    pattern: Pattern,
    allow: Vec<Action>,
}

/// As a token writes it.
#[derive(Deserialize)]
struct Written {
    rooms: Name,
    allow: Vec<Action>,
}

impl From<Written> for Capability {
    fn from(Written { rooms, allow }: Written) -> Capability {
        Capability { pattern: Pattern::new(&rooms), rooms: rooms.into(), allow }
    }
}

impl Capability {
    /// To join the room of this very name.
    pub(crate) fn to_join(room: &str) -> Capability {
        Capability { rooms: room.to_owned(), pattern: Pattern::literal(room), allow: vec![Action::Join] }
    }

    /// The rooms, as they were written.
    pub(super) fn rooms(&self) -> &str {
        &self.rooms
    }

    /// Whether it lets `user` do this. The room is `foreign` if it is another user's own.
    pub(super) fn allows(&self, room: &str, foreign: bool, action: Action, user: Option<&str>) -> bool {
        self.allow.contains(&action)
            && (!foreign || self.rooms.starts_with(USER_ROOM))
            && self.pattern.fit(room, user) == Fit::Yes
    }
}
