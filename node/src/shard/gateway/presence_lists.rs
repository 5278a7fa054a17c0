//! Starts the joins and reads that return a presence list, as far as the flow control of `list_requests` allows.

use std::time::Instant;

use mesh::{room::RoomKey, slot::Answer, wire::message::Refusal};

use super::{Gateway, list_requests::ListRequest, presence};
use crate::shard::socket_ref::SocketRef;

/// The most waiting requests that one turn starts.
const STARTS_PER_TURN: usize = 8;

impl Gateway {
    /// Sends a request to the room's slot, or queues it while the room's window is full.
    pub(super) fn request_list(&mut self, room: &RoomKey, request: ListRequest, now: Instant) {
        if let Some(request) = self.list_requests.admit(room, request) {
            self.start_list_request(room, request, now);
        }
    }

    /// Starts this turn's share of the waiting requests.
    pub(super) fn start_list_requests(&mut self, now: Instant) {
        for _ in 0..STARTS_PER_TURN {
            let Some((room, request)) = self.list_requests.next() else { return };
            self.start_list_request(&room, request, now);
        }
    }

    /// Starts the socket's waiting joins of a room at once.
    pub(super) fn start_waiting_joins(&mut self, socket_ref: &SocketRef, room: &RoomKey, now: Instant) {
        while let Some(socket) = self.clients.socket(socket_ref).filter(|socket| !socket.joining.is_empty()) {
            let is_own = |token| socket.joining.iter().any(|(_, own)| *own == token);
            let Some(join) = self.list_requests.take_early(room, is_own) else { return };
            self.start_list_request(room, join, now);
        }
    }

    /// Sends an admitted request to the room's slot.
    fn start_list_request(&mut self, room: &RoomKey, request: ListRequest, now: Instant) {
        match request {
            ListRequest::Join { socket_ref, params, ask } => {
                // A join that was cancelled while it waited must not add a member, which no leave would remove.
                let is_present = self.pending.joins_with_presence(ask.token);
                let member = is_present.then(|| presence::describe(&self.clients, &socket_ref));
                self.slots.subscribe(room, params.want, member, ask, &mut self.outgoing, now);
            }
            ListRequest::Read { ask } => self.slots.read_presence(room, ask, &mut self.outgoing),
        }
    }

    /// Frees the window of a request that has its reply. If the room's owner is unreachable, refuses the waiting joins
    /// too: otherwise each window of them would wait for a timeout of its own.
    pub(super) fn finish_list_request(&mut self, token: u64, answer: &Answer) {
        let unreachable = match answer {
            Answer::Joined(Err(why @ Refusal::Overloaded { .. })) => Some(*why),
            Answer::Joined(_) | Answer::Presence(_) => None,
            Answer::Published(_) | Answer::History(_) => return,
        };
        let Some((failed, why)) = self.list_requests.finish(token, unreachable.is_some()).zip(unreachable) else {
            return;
        };
        for join in failed {
            self.handle_reply(join.token(), Answer::Joined(Err(why)));
        }
    }
}
