//! Capabilities: permissions that a token grants in addition to those of the configuration.
//!
//! Invariants: a capability only allows and never denies. As in the configuration, another user's room is matched only
//! by a pattern that itself begins with `user:`.

use serde::Deserialize;

use super::{Action, USER_ROOM};
use crate::{
    config::pattern::{Fit, Pattern},
    formats::envelope::Name,
};

/// A pattern of rooms, and the actions allowed in them.
#[derive(Debug, Deserialize)]
#[serde(from = "Written")]
pub(crate) struct Capability {
    rooms: String,
    pattern: Pattern,
    allow: Vec<Action>,
}

/// A capability as it appears in a token.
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
    /// A capability to join exactly this room.
    pub(crate) fn to_join(room: &str) -> Capability {
        Capability { rooms: room.to_owned(), pattern: Pattern::literal(room), allow: vec![Action::Join] }
    }

    /// The room pattern as written in the token.
    pub(super) fn rooms(&self) -> &str {
        &self.rooms
    }

    /// Whether the capability allows `user` this action. `foreign` means that the room is another user's own room.
    pub(super) fn allows(&self, room: &str, foreign: bool, action: Action, user: Option<&str>) -> bool {
        self.allow.contains(&action)
            && (!foreign || self.rooms.starts_with(USER_ROOM))
            && self.pattern.fit(room, user) == Fit::Yes
    }
}
