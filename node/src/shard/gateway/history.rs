//! Reads of a room's history and presence list, from request to reply.
//!
//! [`Reader`] admits a request and sends it to the room's slot, which serves it from memory, the store or the owner.
//! The socket need not be a member of the room; for history that comes with a join, see `join`.

use mesh::{room::RoomKey, slot::Want};

use super::{
    list_requests::{ListRequest, ListRequests},
    outgoing::Outgoing,
    pending::{HISTORY_WEIGHT, PendingRequests, Request},
    slots::SlotDriver,
};
use crate::shard::{delivery::epochs, env::Env, socket_ref::SocketRef};

/// Borrows the parts of the gateway that start history and presence reads.
pub(super) struct Reader<'a> {
    pub(super) env: &'a Env,
    pub(super) pending: &'a mut PendingRequests,
    pub(super) list_requests: &'a mut ListRequests,
    pub(super) slots: &'a mut SlotDriver,
    pub(super) outgoing: &'a mut Outgoing,
}

impl Reader<'_> {
    /// Starts a history read and returns the token of the request.
    pub(super) fn history(&mut self, socket_ref: &SocketRef, room: &RoomKey, want: Want) -> u64 {
        if let Err(why) = self.pending.admit(socket_ref.key, HISTORY_WEIGHT) {
            return self.pending.insert_ready(socket_ref, Err(why));
        }
        let want = epochs::internal_range(self.env, room, want);
        let ask = self.pending.insert(socket_ref, Request::History(room.clone()));
        self.slots.read_history(room, want, ask, self.outgoing);
        ask.token
    }

    /// Starts a read of the presence list and returns the token of the request.
    pub(super) fn presence(&mut self, socket_ref: &SocketRef, room: &RoomKey) -> u64 {
        if let Err(why) = self.pending.admit(socket_ref.key, HISTORY_WEIGHT) {
            return self.pending.insert_ready(socket_ref, Err(why));
        }
        let ask = self.pending.insert(socket_ref, Request::Presence);
        if self.list_requests.admit(room, ListRequest::Read { ask }).is_some() {
            self.slots.read_presence(room, ask, self.outgoing);
        }
        ask.token
    }
}
