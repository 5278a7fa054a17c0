//! Everything that worker mode may use of its shard. The gateway implements these traits.
//!
//! Each trait extends the one before it, and a view names the first that has what it needs. None of them exposes the slots, the pending requests or the handler.
//! They are traits because the calls go both ways: closing a connection also ends its state in worker mode.

use std::time::Instant;

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Publish, Want},
};
use protocol::{
    engine::session::CloseReason,
    socketio::{Args, Packet},
};

use super::{
    acks::GroupAcks,
    connections::Connections,
    delivery::Delivery,
    handshakes::Handshaker,
    interest::Interest,
    operation::Recipients,
    order::Order,
    peers::Peers,
    recovery::Sessions,
    resume::{Balance, Evacuations, Stickiness},
    selection::Selector,
    storage::Request,
    subscription::{Retries, Subscription},
};
use crate::{
    auth::identity::Identity,
    formats::conn_key::ConnKey,
    policy::refusal::Refused,
    shard::{
        connection::clients::Clients,
        counters::Tally,
        delivery::{fanout::Fanout, members::Members},
        disconnect::{DisconnectReason, DisconnectScope},
        env::Env,
        online::Online,
        recovery::{Claimant, Record, SessionId},
        room::{JoinOptions, RoomId, Rooms},
        socket_ref::SocketRef,
    },
};

/// The clients, their rooms and their workers.
pub(crate) trait ShardState {
    fn env(&self) -> &Env;
    fn clients(&self) -> &Clients;
    fn clients_mut(&mut self) -> &mut Clients;
    fn rooms(&self) -> &Rooms;
    fn rooms_mut(&mut self) -> &mut Rooms;
    fn tally(&mut self) -> &mut Tally;
    fn fanout(&mut self) -> Fanout<'_>;
    fn delivery(&mut self) -> Delivery<'_>;
    fn peers(&self) -> &Peers;
    fn connections(&self) -> &Connections;
    fn connections_mut(&mut self) -> &mut Connections;

    fn members(&self) -> Members<'_> {
        Members::new(self.clients(), self.rooms())
    }

    fn selector(&self) -> Selector<'_> {
        Selector { clients: self.clients(), rooms: self.rooms(), connections: self.connections() }
    }
}

/// Memberships with their order and sessions, and requests to the owners of rooms and session records. No method ends a
/// socket or a connection.
pub(crate) trait RoomHost: ShardState {
    fn order(&self) -> &Order;
    fn order_mut(&mut self) -> &mut Order;
    fn sessions(&self) -> &Sessions;
    fn sessions_mut(&mut self) -> &mut Sessions;
    fn retries(&mut self) -> &mut Retries;
    fn interest(&mut self) -> &mut Interest;
    /// Registers a client that counts as a member of a room for the order of the workers' operations.
    fn note_member(&mut self, room: &RoomKey, member: ConnKey);
    /// Makes a socket a member of a room at once.
    fn add_member(&mut self, socket: &SocketRef, room: RoomId, options: JoinOptions);
    /// Removes a member from a room, after delivering the room's earlier frames to it.
    fn remove_member(&mut self, socket: &SocketRef, room: RoomId, now: Instant);
    /// Unsubscribes the shard from a room that is no longer used.
    fn release_room(&mut self, room: RoomId, now: Instant);
    /// Sends a join that adds no member to a room's slot. The reply goes to `Membership::complete`.
    fn subscribe(&mut self, subscription: Subscription, want: Want, now: Instant);
    /// Publishes the message, if there is one. The request gets its reply after this call has returned.
    fn submit(&mut self, request: Request, message: Result<Option<Publish>, Refused>, now: Instant);
    /// Reads a page of history. The request gets its reply after this call has returned.
    fn read(&mut self, request: Request, page: Result<(RoomKey, Want), Refused>);
    /// Counts a session that has become live, and schedules the renewal of its record.
    fn activate_session(&mut self, socket: &SocketRef, now: Instant);
    /// Writes a session's record if it has changed and no write is in flight.
    fn write_record(&mut self, socket: &SocketRef, now: Instant);
    /// Writes the record of a session that has no socket here, and ignores the reply.
    fn write_last_record(&mut self, socket: &SocketRef, id: &SessionId, record: &Record, now: Instant);
    /// Calls `Tracker::renew` at this time.
    fn schedule_checkpoint(&mut self, at: Instant, socket: &SocketRef);
}

/// The life of connections and sockets. These methods may call back into worker mode before they return.
pub(crate) trait Host: RoomHost {
    /// Schedules the connection's next timeout.
    fn arm_timer(&mut self, key: ConnKey);
    /// Handles a packet as if the client had just sent it.
    fn handle_packet(&mut self, key: ConnKey, packet: Packet, now: Instant);
    /// Processes the connection's queued input.
    fn resume_input(&mut self, key: ConnKey, now: Instant);
    /// Takes a client's ack if the node itself has requested it, and returns whether it did.
    fn complete_node_ack(&mut self, key: ConnKey, namespace: &str, id: u64, args: &Args, now: Instant) -> bool;
    /// Starts the task that prepares the recovery of a session.
    fn spawn_recovery(&mut self, claimant: Claimant);
    /// Refuses a CONNECT. The connection stays open.
    fn refuse_connect(&mut self, key: ConnKey, namespace: ByteString, why: &Refused);
    /// Sets the user of a socket. It changes no room.
    fn replace_identity(&mut self, socket: &SocketRef, identity: Option<Identity>, now: Instant);
    /// Reports a new socket to the webhooks.
    fn report_connected(&mut self, socket: &SocketRef);
    /// Disconnects a socket, and notifies its client and its worker.
    fn disconnect(&mut self, socket: &SocketRef, scope: DisconnectScope, now: Instant);
    /// Removes a socket without notifying its client.
    fn remove_socket(&mut self, socket: &SocketRef, why: DisconnectReason, now: Instant);
    /// Removes all sockets of a connection without notifying its client.
    fn remove_sockets(&mut self, key: ConnKey, why: DisconnectReason, now: Instant);
    /// Ends a connection's session.
    fn close(&mut self, key: ConnKey, reason: CloseReason, now: Instant);
    /// Closes a connection's transport. Its session ends after the input that the client has already written.
    fn close_gracefully(&mut self, key: ConnKey, reason: CloseReason, now: Instant);
}

/// The state that decides which worker has a connection.
pub(crate) trait MoveHost: Host {
    fn handshakes(&mut self) -> Handshaker<'_>;
    fn balance(&mut self) -> &mut Balance;
    fn stickiness(&self) -> &Stickiness;
    fn stickiness_mut(&mut self) -> &mut Stickiness;
    fn evacuations(&mut self) -> &mut Evacuations;
}

/// The state that only a link's commands and a client's packets change.
pub(crate) trait LinkHost: MoveHost {
    fn peers_mut(&mut self) -> &mut Peers;
    /// The order, with what it examines operations against.
    fn scheduling(&mut self) -> (&mut Order, Recipients<'_>);
    fn acks(&mut self) -> (&Env, &mut GroupAcks);
    fn online(&mut self) -> (&Env, &mut Online);
}
