//! The options for joining a room and for reading its history.
//!
//! These values only describe a request; they do not send it.

use mesh::slot::Want;

use super::Refused;
use crate::{formats::envelope, shard::room::JoinOptions};

/// A room to join, with options for history and presence.
#[derive(Clone, Copy, Debug)]
pub struct Join<'a> {
    pub(super) room: &'a str,
    pub(super) want: Want,
    pub(super) replay: bool,
    pub(super) options: JoinOptions,
}

impl<'a> Join<'a> {
    /// Joins this room without history.
    pub fn new(room: &'a str) -> Join<'a> {
        Join { room, want: Want::Nothing, replay: false, options: JoinOptions::default() }
    }

    /// Also requests the room's newest `count` messages.
    #[must_use]
    pub fn last(self, count: u32) -> Join<'a> {
        Join { want: Want::Last(count), ..self }
    }

    /// Also requests all retained messages after this position.
    #[must_use]
    pub fn since(self, offset: u64, epoch: &str) -> Join<'a> {
        Join { want: Want::Since { after: offset, lineage: envelope::lineage(epoch) }, ..self }
    }

    /// Lists the socket in the room's presence, and sends its client `room:joined` and `room:left` for other present
    /// members.
    #[must_use]
    pub fn present(self) -> Join<'a> {
        Join { options: JoinOptions { present: true, ..self.options }, ..self }
    }

    /// Marks the join as requested by the client, so that it is authorized again when the session is recovered.
    pub(crate) fn by_client(self) -> Join<'a> {
        Join { options: JoinOptions { asked: true, ..self.options }, ..self }
    }

    /// Precedes each event of the room with a `room:position` notice, `{room, epoch, offset}`. For an unordered event
    /// the notice has no epoch and offset.
    #[must_use]
    pub fn positions(self) -> Join<'a> {
        Join { options: JoinOptions { positions: true, ..self.options }, ..self }
    }

    /// Sends the requested history to the client as ordinary events, in order, before any new event.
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

/// Selects a page of a room's history.
#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    /// The maximum number of messages.
    pub limit: u32,
    /// The offset and epoch to continue from. The page holds newer messages, or older ones if `reverse` is set.
    pub since: Option<(u64, &'a str)>,
    /// Whether to read the newest messages first.
    pub reverse: bool,
}

impl<'a> Page<'a> {
    /// The default page size. `LIMIT_MAX` is the largest allowed.
    const LIMIT: u32 = 100;
    const LIMIT_MAX: u32 = 1_000;

    /// Validates the page parameters of `room:history` or the HTTP API. `since` is an offset and its epoch.
    pub(crate) fn from_request(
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
