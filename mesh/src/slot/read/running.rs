//! Joins and history reads that wait for the store or for the owner.
//!
//! Invariants: a failed read of a local client is retried until its deadline, because the slot may have a new owner in
//! a moment; no read is in flight twice.

use std::{collections::HashMap, time::Instant};

use super::{position, top_up::TopUp};
use crate::{
    room::RoomKey,
    slot::{
        context::Outputs,
        log::{Found, Range, RoomState},
        pending::Requester,
    },
};

/// A history read that is waiting for the store or the owner.
#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(super) room: RoomKey,
    pub(super) requester: Requester,
    /// The range being read.
    pub(super) range: Range,
    /// The room's state when the read started; `None` if the owner's reply provides it.
    pub(super) room_state: Option<RoomState>,
    pub(super) found: Found,
    pub(super) top_up: TopUp,
    pub(super) attempts: u8,
    /// The result of a backward read, while the store looks up the position that it started from.
    pub(super) unverified: Option<Found>,
    /// The requested range, until the store has looked up its position, which is from another epoch.
    pub(super) foreign: Option<Range>,
}

impl PendingRead {
    pub(crate) fn new(room: RoomKey, requester: Requester, range: Range, room_state: Option<RoomState>) -> PendingRead {
        let foreign = room_state.is_some_and(|state| position::is_foreign(requester, range, state)).then_some(range);
        let range = room_state.map_or(range, |room_state| range.within(room_state));
        PendingRead {
            room,
            requester,
            range,
            room_state,
            found: Found::default(),
            top_up: TopUp::default(),
            attempts: 0,
            unverified: None,
            foreign,
        }
    }
}

/// The reads of one shard that have no result yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The reads in flight, by the id in their `Output::Read` or `Output::Fetch`.
    running: HashMap<u64, PendingRead>,
    /// Local joins and history requests that failed and are retried at the next tick.
    retries: Vec<(RoomKey, Requester)>,
}

impl Reads {
    pub(crate) fn start(&mut self, read: u64, pending: PendingRead) {
        self.running.insert(read, pending);
    }

    pub(crate) fn is_running(&self, read: u64) -> bool {
        self.running.contains_key(&read)
    }

    /// Whether periodic ticks are needed, because a history read is running and may time out, or awaits a retry.
    pub(crate) fn needs_ticks(&self) -> bool {
        !self.running.is_empty() || !self.retries.is_empty()
    }

    /// Takes the read that a reply is for; `None` if it has timed out or was restarted.
    pub(crate) fn finish(&mut self, read: u64) -> Option<PendingRead> {
        self.running.remove(&read)
    }

    /// Keeps a failed read for the next tick.
    pub(super) fn retry_later(&mut self, pending: &PendingRead) {
        self.retries.push((pending.room.clone(), pending.requester));
    }

    /// Takes the reads that failed since the last tick.
    pub(crate) fn take_retries(&mut self) -> Vec<(RoomKey, Requester)> {
        std::mem::take(&mut self.retries)
    }

    /// Removes and returns the pending reads of a slot whose owner changed. The caller must restart them.
    pub(crate) fn take_slot(&mut self, number: u16) -> Vec<(RoomKey, Requester)> {
        self.take(|pending| pending.room.slot() == number)
    }

    /// Times out the local requests that wait for a read.
    pub(crate) fn expire(&mut self, now: Instant, outputs: &mut Outputs) {
        for (_, requester) in self.take(|pending| pending.requester.is_late(now)) {
            requester.refuse(outputs);
        }
    }

    /// Removes the selected reads, oldest first.
    fn take(&mut self, selected: impl Fn(&PendingRead) -> bool) -> Vec<(RoomKey, Requester)> {
        let mut taken: Vec<(u64, PendingRead)> = self.running.extract_if(|_, pending| selected(pending)).collect();
        taken.sort_unstable_by_key(|(read, _)| *read);
        taken.into_iter().map(|(_, pending)| (pending.room, pending.requester)).collect()
    }
}
