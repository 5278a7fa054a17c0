//! What a program says of a room's past that a socket wants.
//!
//! Invariant: nothing is asked here; a value only says what to ask for.

use mesh::slot::Want;

use super::Refused;
use crate::{shard::room::Manner, util::envelope};

/// A room to join, and what of its past is wanted.
#[derive(Clone, Copy, Debug)]
pub struct Join<'a> {
    pub(super) room: &'a str,
    pub(super) want: Want,
    pub(super) replay: bool,
    pub(super) manner: Manner,
}

impl<'a> Join<'a> {
    /// This room, and nothing of its past.
    pub fn new(room: &'a str) -> Join<'a> {
        Join { room, want: Want::Nothing, replay: false, manner: Manner::default() }
    }

    /// With its newest so many messages.
    #[must_use]
    pub fn last(self, count: u32) -> Join<'a> {
        Join { want: Want::Last(count), ..self }
    }

    /// With everything after a position, as far as it is retained.
    #[must_use]
    pub fn since(self, offset: u64, epoch: &str) -> Join<'a> {
        Join { want: Want::Since { after: offset, lineage: envelope::lineage(epoch) }, ..self }
    }

    /// It shows itself to those in the room who show themselves, and its client is told who comes and goes.
    #[must_use]
    pub fn present(self) -> Join<'a> {
        Join { manner: Manner { present: true, ..self.manner }, ..self }
    }

    /// Its client asked for it, and may be asked whether it still may when it comes back.
    pub(crate) fn asked(self) -> Join<'a> {
        Join { manner: Manner { asked: true, ..self.manner }, ..self }
    }

    /// Each event of the room comes right behind a notice, `room:position` with `{room, epoch, offset}`: where it stands. One
    /// without a place in the room's order has no epoch and offset.
    #[must_use]
    pub fn positions(self) -> Join<'a> {
        Join { manner: Manner { positions: true, ..self.manner }, ..self }
    }

    /// The past reaches the client as the events it was, in order, before anything new.
    #[must_use]
    pub fn replayed(self) -> Join<'a> {
        Join { replay: true, ..self }
    }
}

impl<'a> From<&'a str> for Join<'a> {
    fn from(room: &'a str) -> Join<'a> {
        Join::new(room)
    }
}

/// Part of a room's past.
#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    /// At most so many messages.
    pub limit: u32,
    /// An offset and its epoch, to read on from: what is newer, or older in reverse.
    pub since: Option<(u64, &'a str)>,
    /// Newest first.
    pub reverse: bool,
}

impl<'a> Page<'a> {
    /// Messages of a page without a limit, and at most.
    const LIMIT: u32 = 100;
    const LIMIT_MAX: u32 = 1_000;

    /// What clients and backends ask for (`interface.md` 1.1, `room:history`); `since` is an offset and its epoch.
    pub(crate) fn asked(
        limit: Option<u32>,
        since: (Option<u64>, Option<&'a str>),
        reverse: bool,
    ) -> Result<Page<'a>, Refused> {
        let limit = limit.unwrap_or(Page::LIMIT);
        if limit == 0 || limit > Page::LIMIT_MAX {
            return Err(Refused::bad_request(format!("limit: 1 to {}", Page::LIMIT_MAX)));
        }
        let since = match since {
            (Some(since), Some(epoch)) => Some((since, epoch)),
            (Some(_), None) => return Err(Refused::bad_request("since: needs the epoch it belongs to")),
            (None, _) => None,
        };
        Ok(Page { limit, since, reverse })
    }
}
