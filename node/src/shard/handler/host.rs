//! Everything that the handler API may use of its shard and its node, and the callbacks that it leaves with them.
//!
//! They are traits because the calls go both ways: the gateway calls the handler, which operates on the gateway.

use std::time::{Duration, Instant};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Publish, Want},
};
use protocol::socketio::{Args, Packet};
use serde_json::value::RawValue;

use super::{
    Ack, Answers, AskError, CallError, Deferred, EmitError, Handled, Identity, Node, Outcome, Progress, Refused, Socket,
};
use crate::{
    shard::{
        audience::Audience,
        commands::CommandAction,
        disconnect::DisconnectScope,
        room::{JoinParams, listeners::ListenerTx},
        socket_ref::{Requester, SocketRef},
    },
    state::{NodeState, settings::Settings},
};

/// What a [`Socket`] may use of its shard. The gateway implements it. No method calls the handler.
pub(crate) trait SocketHost {
    fn node(&self) -> Node;
    fn state(&self) -> &NodeState;
    /// The settings of the current turn.
    fn settings(&self) -> &Settings;
    /// Fails if the current input has been queued for too long.
    fn check_in_time(&self) -> Result<(), Refused>;

    fn has_socket(&self, socket: &SocketRef) -> bool;
    fn was_recovered(&self, socket: &SocketRef) -> bool;
    fn identity(&self, socket: &SocketRef) -> Option<&Identity>;
    fn set_identity(&mut self, socket: &SocketRef, identity: Identity, now: Instant);
    fn set_data(&mut self, socket: &SocketRef, data: Option<Box<RawValue>>);
    fn room_names(&self, socket: &SocketRef) -> Vec<&str>;
    fn is_in(&self, socket: &SocketRef, room: &str) -> bool;
    fn leave(&mut self, socket: &SocketRef, room: &str, now: Instant);
    /// Queues a socket's events until `later` has completed.
    fn hold_events(&mut self, socket: SocketRef, later: Deferred<Handled>);
    fn disconnect_after_call(&mut self, socket: SocketRef, scope: DisconnectScope);

    fn send(&mut self, socket: &SocketRef, packet: &Packet);
    /// Sends a packet unless the connection has queued output. Returns whether it was sent.
    fn send_volatile(&mut self, socket: &SocketRef, packet: &Packet) -> bool;
    /// Records for the metrics that a client has chosen the name of an event.
    fn note_chosen_name(&mut self, socket: &SocketRef, event: &str);
    /// Delivers the messages that are pending in a socket's rooms.
    fn flush_rooms(&mut self, socket: &SocketRef);
    fn ack(&mut self, ack: Ack, args: Args);
    fn refuse(&mut self, ack: Option<Ack>, why: &Refused);
    fn next_ack_id(&mut self) -> u64;
    fn expect_ack(&mut self, socket: &SocketRef, id: u64, due: Instant, then: AckCallback) -> Result<(), EmitError>;
    /// Starts a broadcast that every recipient is to acknowledge. `encode` builds the event for a given ack id.
    fn ask_all(&mut self, to: Audience, encode: &dyn Fn(u64) -> Bytes, sink: AckSink, timeout: Duration, now: Instant);

    // Each of these starts a request, and returns its token.
    fn join(&mut self, socket: &SocketRef, room: &RoomKey, params: JoinParams, now: Instant) -> u64;
    fn publish(&mut self, socket: &SocketRef, publish: Publish, now: Instant) -> u64;
    fn read_history(&mut self, socket: &SocketRef, room: &RoomKey, want: Want) -> u64;
    fn read_presence(&mut self, socket: &SocketRef, room: &RoomKey) -> u64;
    fn submit_command(&mut self, socket: &SocketRef, to: Audience, action: CommandAction, timeout: Duration) -> u64;
    /// Completes when the socket's current recovery record is written.
    fn await_record(&mut self, socket: &SocketRef) -> u64;
    /// Completes when all `parts` have.
    fn await_all(&mut self, socket: &SocketRef, parts: &[u64]) -> u64;

    /// Sends a request's outcome to the client that waits for `ack`.
    fn then_ack(&mut self, token: u64, ack: Ack);
    /// Passes a request's outcome to a closure.
    fn then_call(&mut self, token: u64, call: Call);
    /// Makes the Redis bridge send one message to all `rooms` instead of one per part.
    fn merge_outbound(&mut self, parts: &[u64], rooms: &[ByteString]);

    /// Adds a listener. Must be called from the reply to a join, while that still keeps the room alive.
    fn add_listener(&mut self, room: &RoomKey, sender: ListenerTx);
    fn remove_closed_listeners(&mut self, room: &RoomKey, now: Instant);
}

/// The operations behind the public [`Node`] handle, callable from any thread. The shards' `Context` implements them.
pub(crate) trait NodeHost: Send + Sync {
    fn state(&self) -> &NodeState;
    /// Whether clients can connect to a namespace.
    fn accepts(&self, namespace: &str) -> bool;
    /// Runs a task with a socket, on that socket's shard.
    fn run_with_socket(&self, socket: &str, task: SocketTask) -> Result<(), CallError>;
    /// Whether the mailbox of a slot's shard accepts more work.
    fn has_capacity(&self, slot: u16) -> bool;
    /// Runs a task on a slot's shard, for a caller without a socket.
    fn run_on_slot(&self, slot: u16, requester: Requester, task: SocketTask);
}

/// A closure that runs with a socket on that socket's shard.
pub(crate) type SocketTask = Box<dyn FnOnce(&mut Socket<'_>) + Send>;

/// A closure that receives an outcome.
pub(crate) type Call = Box<dyn FnOnce(&mut Socket<'_>, Result<Outcome, Refused>)>;

/// A callback that receives a client's ack, or the reason why there is none.
pub(crate) type AckCallback = Box<dyn FnOnce(&mut Socket<'_>, Result<Args, AskError>)>;

/// Receives replies as they arrive, instead of all at the end.
pub(crate) type Observer = Box<dyn FnMut(Progress)>;

/// A callback that receives all acks of a broadcast.
pub(crate) type Collector = Box<dyn FnOnce(&mut Socket<'_>, Answers)>;

/// The receiver of a broadcast's acks.
pub(crate) enum AckSink {
    /// Is called with this socket and all acks when the broadcast ends.
    Collect(SocketRef, Collector),
    /// Receives the progress as it happens.
    Stream(Observer),
}
