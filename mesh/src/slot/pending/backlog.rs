//! The requests that an owner cannot serve yet: held publishes, and deferred joins, reads and subscriptions.
//!
//! Invariant: both queues are bounded. A request that does not fit or outlasts its deadline is refused.

use std::time::Instant;

use super::{publishes::PublishQueue, requester::Requester};
use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        context::Outputs,
        log::{Range, RequestId},
    },
    wire::message::Frame,
};

/// The most deferred requests per slot.
const DEFERRED_MAX: usize = 4_096;

/// The waiting requests of one owned slot.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Local publishes that are held while the slot is closed.
    held: PublishQueue,
    /// Requests that are deferred until the inherited frames are committed.
    deferred: Vec<DeferredRequest>,
}

/// A request that waits until the new owner has committed its inherited frames.
#[derive(Debug)]
pub(crate) enum DeferredRequest {
    /// Another node subscribes to the room.
    Subscribe(NodeId, RoomKey),
    /// A local join or history request.
    Local(RoomKey, Requester),
    /// A history request from another node, with the driver's id for it.
    Read(u64, RoomKey, Range),
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty() && !self.has_deferred()
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    pub(crate) fn hold(&mut self, frame: Frame, request_id: RequestId, deadline: Instant, outputs: &mut Outputs) {
        if let Err((request_id, refusal)) = self.held.push(frame, request_id, deadline) {
            outputs.send_reply(request_id, refusal);
        }
    }

    pub(crate) fn defer(&mut self, request: DeferredRequest, outputs: &mut Outputs) {
        if self.deferred.len() < DEFERRED_MAX {
            self.deferred.push(request);
        } else {
            request.refuse(outputs);
        }
    }

    /// Takes the held publishes, oldest first.
    pub(crate) fn take_held(&mut self) -> impl Iterator<Item = (Frame, RequestId)> + use<> {
        std::mem::take(&mut self.held).into_publishes()
    }

    /// Takes the deferred requests, oldest first.
    pub(crate) fn take_deferred(&mut self) -> Vec<DeferredRequest> {
        std::mem::take(&mut self.deferred)
    }

    /// Refuses the held publishes whose deadline has passed.
    pub(crate) fn expire_held(&mut self, now: Instant, outputs: &mut Outputs) {
        for (request_id, refusal) in self.held.expire(now) {
            outputs.send_reply(request_id, refusal);
        }
    }

    /// Refuses the deferred local requests whose deadline has passed.
    pub(crate) fn expire_deferred(&mut self, now: Instant, outputs: &mut Outputs) {
        let is_late = |request: &mut DeferredRequest| match request {
            DeferredRequest::Local(_, requester) => requester.is_late(now),
            DeferredRequest::Subscribe(..) | DeferredRequest::Read(..) => false,
        };
        self.deferred.extract_if(.., is_late).for_each(|request| request.refuse(outputs));
    }
}

impl DeferredRequest {
    /// Replies that this node cannot serve the request.
    pub(crate) fn refuse(self, outputs: &mut Outputs) {
        match self {
            // No reply is needed: the subscriber retries.
            DeferredRequest::Subscribe(..) => {}
            DeferredRequest::Local(_, requester) => requester.refuse(outputs),
            DeferredRequest::Read(request, ..) => Requester::Peer(request).refuse(outputs),
        }
    }
}
