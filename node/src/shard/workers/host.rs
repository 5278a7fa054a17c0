//! Everything that worker mode may use of its shard. It excludes the slots, the pending requests and the handler.
//!
//! This is a trait because the calls go both ways: closing a connection also ends its state in worker mode.

use std::{sync::Arc, time::Instant};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Publish, StoreFaults, Want},
};
use protocol::{
    engine::session::CloseReason,
    socketio::{Args, Packet},
};

use super::{
    clients::{handshakes::Handshaker, key_role::Role},
    delivery::{Delivery, selection::Selector},
    ordering::{
        operation::{Held, Recipients},
        order::Order,
        storage::Request,
        subscription::Subscription,
        value_writes::ValueRequest,
    },
    state::Workers,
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
        trace::Tracer,
    },
    worker::{link::Link, route::rules::Match},
};

/// The components of a shard that worker mode changes directly.
pub(crate) struct Parts<'a> {
    pub(crate) fanout: Fanout<'a>,
    pub(crate) workers: &'a mut Workers,
    pub(crate) online: &'a mut Online,
}

/// A wait for routing keys, which `shard::key_task` runs.
#[derive(Debug)]
pub(crate) enum KeyJob {
    /// A client, whose worker is at `link`, has named a key that its connection lacks.
    Named { connection: ConnKey, link: Arc<Link>, found: Match<'static>, role: Role },
    /// A worker is sending new keys, to one connection or in a broadcast. That output waits until `taking` is dropped.
    Made { link: Arc<Link>, held: Held, found: Vec<Match<'static>>, taking: Arc<()> },
}

/// The gateway. The methods from `handle_packet` to `close_gracefully` may call back into worker mode.
pub(crate) trait Host {
    fn env(&self) -> &Env;
    fn clients(&self) -> &Clients;
    fn rooms(&self) -> &Rooms;
    fn workers(&self) -> &Workers;
    fn parts(&mut self) -> Parts<'_>;
    fn store_faults(&self) -> StoreFaults;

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
    /// Starts reading a room's retained event (`replay.retain`) from the store. The result is passed to the module
    /// `retainer` or `value_writer`, always after this call has returned.
    fn read_value(&mut self, request: ValueRequest);
    /// Starts writing a room's retained event to the store. The result is passed to the module `value_writer`, always
    /// after this call has returned.
    fn write_value(&mut self, request: ValueRequest, message: Publish, now: Instant);
    /// Counts a session that has become live, and schedules the renewal of its record.
    fn activate_session(&mut self, socket: &SocketRef, now: Instant);
    /// Writes a session's record if it has changed and no write is in flight.
    fn write_record(&mut self, socket: &SocketRef, now: Instant);
    /// Writes the record of a session that has no socket here, and ignores the reply.
    fn write_last_record(&mut self, socket: &SocketRef, id: &SessionId, record: &Record, now: Instant);
    /// Calls `Tracker::renew` at this time.
    fn schedule_checkpoint(&mut self, at: Instant, socket: &SocketRef);

    /// Handles a packet as if the client had just sent it.
    fn handle_packet(&mut self, key: ConnKey, packet: Packet, now: Instant);
    /// Processes the connection's queued input, and schedules its next timeout.
    fn resume_input(&mut self, key: ConnKey, now: Instant);
    /// Passes on the acks in a connection's queued input, for which its worker may wait before it gives it up.
    fn pass_queued_acks(&mut self, key: ConnKey, now: Instant);
    /// Takes a client's ack if the node itself has requested it, and returns whether it did.
    fn complete_node_ack(&mut self, key: ConnKey, namespace: &str, id: u64, args: &Args, now: Instant) -> bool;
    /// Starts the task that prepares the recovery of a session.
    fn spawn_recovery(&mut self, claimant: Claimant);
    fn spawn_key_job(&mut self, job: KeyJob);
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

    fn workers_mut(&mut self) -> &mut Workers {
        self.parts().workers
    }

    fn fanout(&mut self) -> Fanout<'_> {
        self.parts().fanout
    }

    fn tracer(&mut self) -> Tracer<'_> {
        let Fanout { env, clients, .. } = self.fanout();
        Tracer::new(env, clients)
    }

    fn clients_mut(&mut self) -> &mut Clients {
        self.fanout().clients
    }

    fn rooms_mut(&mut self) -> &mut Rooms {
        self.fanout().rooms
    }

    fn tally(&mut self) -> &mut Tally {
        self.fanout().tally
    }

    fn members(&self) -> Members<'_> {
        Members::new(self.clients(), self.rooms())
    }

    fn selector(&self) -> Selector<'_> {
        Selector { clients: self.clients(), rooms: self.rooms(), connections: &self.workers().connections }
    }

    fn delivery(&mut self) -> Delivery<'_> {
        let Parts { fanout, workers, .. } = self.parts();
        Delivery::new(fanout, &workers.connections, &mut workers.output)
    }

    fn handshakes(&mut self) -> Handshaker<'_> {
        let Parts { fanout, workers, .. } = self.parts();
        Handshaker::new(&mut workers.handshakes, &mut workers.connections, &workers.peers, fanout.env)
    }

    /// The order, with what it examines operations against.
    fn scheduling(&mut self) -> (&mut Order, Recipients<'_>) {
        let Parts { fanout: Fanout { env, clients, rooms, .. }, workers, .. } = self.parts();
        (
            &mut workers.order,
            Recipients::new(env, clients, rooms, &workers.connections, &workers.sessions, &workers.waits),
        )
    }
}
