//! The joins and history requests that wait for a reply.

use std::time::Instant;

use crate::slot::{
    api::Answer,
    context::Outputs,
    log::{HistoryReply, RequestId, UNREACHABLE, Want},
};

/// A join that has not been replied to yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingJoin {
    pub(crate) request_id: RequestId,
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
        PendingJoin { request_id, want, deadline, present, checked: false }
    }

    /// Whether the join must first learn the room's position from the owner. Frames after offset `n` may be in flight
    /// to this node and must not reach this member: it has already received some of them, or the join must be ordered
    /// after them.
    pub(crate) fn needs_owner_check(&self, epoch: Option<u64>, n: u64) -> bool {
        self.want == Want::Settled || self.want.position().is_some_and(|(after, of)| of == epoch && after > n)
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
    pub(crate) request_id: RequestId,
    pub(crate) want: Want,
    /// Until when the request waits for an owner; `None` on a standalone node.
    pub(crate) deadline: Option<Instant>,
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

    /// Whether this is a local request whose deadline has passed.
    pub(crate) fn is_late(self, now: Instant) -> bool {
        self.deadline().is_some_and(|until| until <= now)
    }

    /// Replies to the requester that the owner is unavailable.
    pub(crate) fn refuse(self, outputs: &mut Outputs) {
        match self {
            Requester::Join(join) => outputs.send_reply(join.request_id, Answer::Joined(Err(UNREACHABLE))),
            Requester::Page(page) => outputs.send_reply(page.request_id, Answer::History(Err(UNREACHABLE))),
            Requester::Peer(request) => outputs.respond(request, HistoryReply::Unavailable.encode()),
            Requester::Stream => {}
        }
    }
}
