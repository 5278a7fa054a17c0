//! The subscriptions to rooms that await their replies, each with its purpose, and those that are to be repeated.

use std::{sync::Arc, time::Instant};

use mesh::{
    room::RoomKey,
    slot::{History, Want},
};
use tokio::sync::oneshot;

use crate::{
    formats::maps::HashSet,
    shard::socket_ref::SocketRef,
    worker::{batch::Share, command::Range, link::Link},
};

/// Messages that a subscription to a history room reads in addition, to find those that were committed before it but
/// whose markers are still to come.
pub(crate) const LOOK_BACK: u32 = 32;
/// Every message that a room retains for recoveries, which can be more than its history shows. No epoch has this number.
pub(crate) const ALL_RETAINED: Want = Want::Missed { after: 0, lineage: 0 };

/// A subscription to a room that awaits its reply.
pub(crate) struct Subscription {
    pub(crate) room: RoomKey,
    pub(crate) purpose: Purpose,
}

impl Subscription {
    pub(crate) fn room(&self) -> &RoomKey {
        &self.room
    }

    /// Whether it is for a worker's join with history.
    pub(crate) fn is_history_join(&self) -> bool {
        matches!(self.purpose, Purpose::Join(_))
    }
}

pub(crate) enum Purpose {
    /// The room has members.
    Members,
    /// The room's newcomers need what was published since their joins.
    Newcomers(Want),
    /// A join with history has to know whether its worker's last publish to the room is committed.
    Probe(HistoryJoin),
    Join(HistoryJoin),
    /// Members wait for their replay. The subscription reads this many messages.
    Replay(usize),
    /// The room of a new session's id. What it has stored was sent to the socket before the subscription.
    OwnRoom(SocketRef),
    /// A recovery reads what its session has missed.
    Recovery(SocketRef, oneshot::Sender<History>),
}

/// A worker's request to join a room with history.
pub(crate) struct HistoryJoin {
    pub(crate) socket: SocketRef,
    pub(crate) link: Arc<Link>,
    pub(crate) request: u32,
    pub(crate) range: Range,
    /// How many messages it reads in addition to the last ones that were requested.
    pub(crate) look_back: u32,
    /// Dropping it lets the worker's later operations run.
    pub(crate) _share: Option<Share>,
}

impl HistoryJoin {
    pub(crate) fn new(socket: SocketRef, link: Arc<Link>, request: u32, range: Range, share: Option<Share>) -> Self {
        HistoryJoin { socket, link, request, range, look_back: LOOK_BACK, _share: share }
    }

    /// Whether so many of the `read` messages follow live or are hidden that the `past` ones are fewer than requested.
    pub(crate) fn needs_older(&self, read: usize, past: usize) -> bool {
        let last = self.range.last.unwrap_or(0);
        self.range.since.is_none() && past < last as usize && read >= last.saturating_add(self.look_back) as usize
    }
}

/// The subscriptions that are repeated at the next tick.
#[derive(Default)]
pub(crate) struct Retries {
    failed: HashSet<RoomKey>,
    /// Joins with history that wait for their worker's last publish to be committed.
    postponed: Vec<(RoomKey, HistoryJoin)>,
    /// When the first of those needs a tick.
    due: Option<Instant>,
}

impl Retries {
    pub(crate) fn note_failed(&mut self, room: RoomKey) {
        self.failed.insert(room);
    }

    pub(crate) fn take_failed(&mut self) -> HashSet<RoomKey> {
        std::mem::take(&mut self.failed)
    }

    pub(crate) fn postpone(&mut self, room: RoomKey, join: HistoryJoin, until: Instant) {
        self.postponed.push((room, join));
        self.due.get_or_insert(until);
    }

    pub(crate) fn take_postponed(&mut self) -> Vec<(RoomKey, HistoryJoin)> {
        self.due = None;
        std::mem::take(&mut self.postponed)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.failed.is_empty() && self.postponed.is_empty()
    }
}
