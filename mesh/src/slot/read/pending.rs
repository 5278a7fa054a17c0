//! Joins and history reads that wait for the store or for the owner.
//!
//! Invariants: a failed read of a local client is retried until its deadline, because the slot may have a new owner in
//! a moment; no read is in flight twice.

use std::{collections::HashMap, time::Instant};

use super::deferred::DeferredRequest;
use super::top_up::TopUp;
use crate::{
    room::RoomKey,
    slot::{
        Answer, Found, RequestId, Want,
        context::Outputs,
        election::Terms,
        log::{HistoryReply, Range, RoomState, UNREACHABLE},
    },
};

/// A join that has not been replied to yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingJoin {
    pub(crate) ask: RequestId,
    pub(crate) want: Want,
    pub(crate) deadline: Instant,
    /// The member joins with presence, so the reply includes the member list.
    pub(crate) present: bool,
    /// Whether the room's position was requested from the owner for this join. That is needed when this node may be
    /// behind the client.
    pub(crate) checked: bool,
}

impl PendingJoin {
    pub(crate) fn new(request_id: RequestId, want: Want, deadline: Instant, present: bool) -> PendingJoin {
        PendingJoin { ask: request_id, want, deadline, present, checked: false }
    }

    /// Whether the join must first learn the room's position from the owner. Frames after offset `n` may be in flight
    /// to this node and must not reach this member: it has already received some of them, or the join must be ordered
    /// after them.
    pub(crate) fn needs_owner_check(&self, lineage: Option<u64>, n: u64) -> bool {
        self.want == Want::Settled || self.want.position().is_some_and(|(after, of)| of == lineage && after > n)
    }
}

/// The party that waits for a history read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Requester {
    /// A local join.
    Join(PendingJoin),
    /// A local `room:history` request.
    Page(PendingPage),
    /// Another node, with the driver's id for its request.
    Peer(u64),
    /// A subscription that is filling a gap in its stream.
    Stream,
}

/// A local request for a page of history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingPage {
    pub(super) ask: RequestId,
    pub(super) want: Want,
    /// Until when the request waits for an owner; `None` on a standalone node.
    pub(super) deadline: Option<Instant>,
}

impl Requester {
    /// The history that a local request needs; `None` for other requesters.
    pub(crate) fn want(self) -> Option<Want> {
        match self {
            Requester::Join(PendingJoin { want, .. }) | Requester::Page(PendingPage { want, .. }) => Some(want),
            Requester::Peer(_) | Requester::Stream => None,
        }
    }

    /// The deadline of a local request; `None` for other requesters.
    pub(crate) fn deadline(self) -> Option<Instant> {
        match self {
            Requester::Join(join) => Some(join.deadline),
            Requester::Page(page) => page.deadline,
            Requester::Peer(_) | Requester::Stream => None,
        }
    }

    /// Replies to the requester that the owner is unavailable.
    pub(crate) fn refuse(self, outputs: &mut Outputs) {
        match self {
            Requester::Join(join) => outputs.send_reply(join.ask, Answer::Joined(Err(UNREACHABLE))),
            Requester::Page(page) => outputs.send_reply(page.ask, Answer::History(Err(UNREACHABLE))),
            Requester::Peer(request) => outputs.respond(request, HistoryReply::Unavailable.encode()),
            Requester::Stream => {}
        }
    }
}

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
}

impl PendingRead {
    pub(crate) fn new(room: RoomKey, requester: Requester, range: Range, room_state: Option<RoomState>) -> PendingRead {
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

    /// Times out the local requests that wait for a read, or for the new owner of one of the slots `numbers` to
    /// commit its inherited frames.
    pub(crate) fn expire(&mut self, numbers: &[u16], terms: &mut Terms, now: Instant, outputs: &mut Outputs) {
        let is_late = |requester: Requester| requester.deadline().is_some_and(|until| until <= now);
        let mut askers: Vec<Requester> =
            self.take(|pending| is_late(pending.requester)).into_iter().map(|(_, requester)| requester).collect();
        for number in numbers {
            let Some(owner_state) = terms.as_owner_mut(*number) else { continue };
            owner_state.deferred.retain(|early| match early {
                DeferredRequest::Local(_, requester) if is_late(*requester) => {
                    askers.push(*requester);
                    false
                }
                DeferredRequest::Local(..) | DeferredRequest::Subscribe(..) | DeferredRequest::Read(..) => true,
            });
        }
        for requester in askers {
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
