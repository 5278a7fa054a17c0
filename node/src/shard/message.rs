//! The messages in a shard's mailbox, grouped by sender.
//!
//! Invariants:
//! - A message refers to the shard's state by `Sid`, token or room, never by pointer.
//! - Every `reply` channel is used or dropped. For an HTTP request, a dropped one means that the session is gone.

pub(crate) mod broadcast_ack;

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    NodeId, Responder, View,
    room::RoomKey,
    slot::{Answer, Change, Found, Handover, History, Member, Position, Publish, RequestId, Scan, Scanned, Want},
    wire::{
        direct::Direct,
        message::{Frame, Refusal},
        request::TermReport,
        sockets::Done,
    },
};
use protocol::{engine::session::CloseReason, sid::Sid, socketio::Args};
use tokio::sync::{mpsc, oneshot};

use self::broadcast_ack::{AckReport, BroadcastAck};
use crate::{
    runtime::mailbox::Weigh,
    shard::{
        commands::Command,
        handler::{Ack, host::SocketTask},
        session_moves::{Arrival, Destination},
        socket_ref::Requester,
        survey::Survey,
        transport::{deflate::Window, forwarded::Forwarded, poll_reply::PollReply, tcp::Tcp},
    },
    state::motive::Motive,
    trace::Cause,
    worker::batch::WorkerMessage,
};

/// Bytes that a message is charged in addition to its payload.
const OVERHEAD: usize = 128;

/// A message to a shard.
pub(crate) enum Message {
    Http(HttpMessage),
    SlotRequest(SlotRequest),
    SlotEvent(SlotEvent),
    Handler(HandlerMessage),
    Peer(PeerMessage),
    Store(StoreMessage),
    Admin(AdminMessage),
    Worker(WorkerMessage),
    /// Wakes an idle shard, so that its slots check whether a peer is failing. Any other message has that effect too.
    Wake,
}

/// A message from the task that serves an HTTP request for one of this shard's sessions. The task may run on any shard.
pub(crate) enum HttpMessage {
    /// A polling GET.
    Get { sid: Sid, reply: oneshot::Sender<PollReply> },
    /// The client of an open GET disconnected. `lost` is set if the response held packets that did not reach it.
    GetAborted { sid: Sid, lost: bool },
    /// The node that forwarded the open GET needs its response now, even an empty one.
    GetReleased { sid: Sid },
    /// A polling POST begins. Its body is read only if the reply is `Ok` with the size limit.
    PostStarted { sid: Sid, reply: oneshot::Sender<Result<usize, PollReply>> },
    /// The body of the POST.
    Post { sid: Sid, body: Bytes, reply: oneshot::Sender<PollReply> },
    /// More of a slow POST body has arrived.
    PostProgress { sid: Sid },
    /// The body of the POST never arrived or was too large.
    PostAborted { sid: Sid, why: Option<Cause> },
    /// Looks up where an HTTP request for session `sid` must go. The reply may be delayed while the session can still
    /// move to another node.
    Find { sid: Sid, arrival: Arrival, reply: oneshot::Sender<Destination> },
    /// A WebSocket that was opened with the session's id, after the 101 response. `rest` was read beyond the request.
    WebSocket { sid: Sid, tcp: Tcp, window: Option<Window>, is_bare: bool, rest: Bytes },
}

/// A request from another shard to a slot that this shard runs.
pub(crate) enum SlotRequest {
    /// Publishes a message.
    Publish { publish: Publish, ask: RequestId },
    /// Subscribes the sending shard to a room for a joining socket.
    Join { room: RoomKey, want: Want, ask: RequestId },
    /// As `Join`, and adds the socket to the room's presence list.
    JoinPresent { room: RoomKey, want: Want, member: Member, ask: RequestId },
    /// Adds a user to the presence list of its bucket.
    Enter { room: RoomKey, id: ByteString, shard: u8 },
    /// Removes a member from the room's presence list.
    Depart { room: RoomKey, id: ByteString, shard: u8 },
    /// Reads the room's presence list.
    Presence { room: RoomKey, ask: RequestId },
    /// Unsubscribes the sending shard, whose last member has left.
    Leave { room: RoomKey, shard: u8 },
    /// Reads the room's history.
    History { room: RoomKey, want: Want, ask: RequestId },
}

/// An event from a slot for this shard's sockets. It passes through the mailbox only if the slot is on another shard.
pub(crate) enum SlotEvent {
    /// A frame to deliver to the members of its room.
    Deliver { frame: Arc<Frame> },
    /// The room's members may have missed messages before this position.
    Gap { room: RoomKey, stamp: Position },
    /// A socket was added to or removed from the room's presence list.
    PresenceChange { room: RoomKey, change: Change },
    /// The reply to one of this shard's pending requests.
    Answer { token: u64, answer: Answer },
}

/// A message from code that uses the handler API, on any thread or node.
pub(crate) enum HandlerMessage {
    /// An event for one socket of this shard.
    Direct(Direct),
    /// An ack for a socket of this shard, from a handler call on another shard.
    Ack { ack: Ack, args: Args },
    /// A broadcast that this shard's clients are to acknowledge.
    BroadcastAck(Arc<BroadcastAck>),
    /// A shard's report on a broadcast with acks that this shard started.
    AckReport { from: NodeId, broadcast: u64, report: AckReport },
    /// A command to execute on this shard's sockets.
    Command { command: Arc<Command>, reply: oneshot::Sender<Done> },
    /// A query for the users in a room, to which this shard adds its members.
    Survey(Arc<Survey>),
    /// A closure to call with a socket of this shard.
    SocketTask { socket: ByteString, task: SocketTask },
    /// A closure to call on behalf of a sender that has no socket.
    SocketlessTask { requester: Requester, task: SocketTask },
}

/// A message from the thread that runs the links to other nodes.
pub(crate) enum PeerMessage {
    /// The new cluster membership and slot assignment.
    View(Arc<View>),
    /// The link to this incarnation of a peer is up.
    LinkUp { node: NodeId, generation: u64 },
    /// The link to a peer is down.
    LinkDown(NodeId),
    /// A peer's frame for one of this shard's slots.
    Frame { from: NodeId, frame: Bytes },
    /// A peer's request to one of this shard's slots.
    Request { body: Bytes, responder: Responder },
    /// A peer's command for the sockets of this node.
    Command { command: Command, responder: Responder },
    /// An HTTP request for a session of this shard that arrived at another node.
    Forwarded(Forwarded),
}

/// A result from the thread of the on-disk store.
pub(crate) enum StoreMessage {
    /// The result of a history read.
    Read { read: u64, found: Option<Found> },
    /// One page of the scan of a slot.
    Scanned { scan: u64, scanned: Option<Scanned> },
    /// The store's reply to a slot's `Output::Confirm`, which waits for the slot's earlier writes. `durable` is set if
    /// they have reached the requested `WriteStage`.
    Confirmed { slot: u16, id: u64, durable: bool },
}

/// A message from the admin API or the shutdown sequence.
pub(crate) enum AdminMessage {
    /// More tokens have been revoked.
    Revoked,
    /// Requests the progress of this shard's slot handover during a drain. The reply is sent after all pending output.
    Handover { reply: oneshot::Sender<Handover> },
    /// Requests the replica set of a slot, as this node knows it.
    Seats { slot: u16, reply: oneshot::Sender<TermReport> },
    /// Reads or changes stored history. The channel has room for all replies.
    Stored { request: StoredRequest, replies: mpsc::Sender<StoredReply> },
    /// Ends the grace period of the users who have left. The reply counts those who are not offline yet.
    ExpireUsers { reply: oneshot::Sender<usize> },
    /// Closes up to `count` connections, so that their clients can reconnect to other nodes. `motive` is the reason for
    /// an automatic rebalance, and `None` otherwise.
    Shed { count: usize, reason: CloseReason, motive: Option<Motive>, reply: oneshot::Sender<ShedResult> },
}

/// The result of a request to shed connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShedResult {
    /// The number of connections closed.
    pub(crate) closed: usize,
    /// The approximate number of connections that can still be closed.
    pub(crate) left: usize,
}

/// An operation on the stored history of a shard's slots.
#[derive(Clone)]
pub(crate) enum StoredRequest {
    ListSlots,
    Scan(u16, Scan),
    /// Appends frames from a backup. Each gets a reply.
    Restore(Vec<Frame>),
    Delete(RoomKey),
    /// Replaces a message's payload, or without `content` removes the message.
    Edit {
        message: Arc<Frame>,
        read_at: Position,
        content: Option<Bytes>,
    },
}

/// A reply to a [`StoredRequest`].
#[derive(Debug)]
pub(crate) enum StoredReply {
    Slots(BTreeSet<u16>),
    Page(History),
    Committed,
    Refused(Refusal),
}

impl Weigh for Message {
    fn weight(&self) -> usize {
        let payload = match self {
            Message::Http(HttpMessage::Post { body: bytes, .. } | HttpMessage::WebSocket { rest: bytes, .. })
            | Message::Peer(PeerMessage::Frame { frame: bytes, .. } | PeerMessage::Request { body: bytes, .. }) => {
                bytes.len()
            }
            Message::SlotRequest(SlotRequest::Publish { publish, .. }) => publish.payload.len(),
            Message::SlotRequest(SlotRequest::JoinPresent { member, .. }) => member.body.len(),
            Message::SlotEvent(event) => event.payload_bytes(),
            Message::Worker(WorkerMessage::Batch(batch)) => batch.bytes,
            Message::Admin(AdminMessage::Stored { request: StoredRequest::Restore(frames), .. }) => {
                frames.iter().map(|frame| frame.payload.len()).sum()
            }
            Message::Admin(AdminMessage::Stored {
                request: StoredRequest::Edit { content: Some(bytes), .. }, ..
            }) => bytes.len(),
            Message::Handler(message) => message.payload_bytes(),
            Message::Store(
                StoreMessage::Read { found: Some(Found { frames, .. }), .. }
                | StoreMessage::Scanned { scanned: Some(Scanned { frames, .. }), .. },
            ) => payload_bytes(frames),
            Message::Wake
            | Message::Http(_)
            | Message::SlotRequest(_)
            | Message::Peer(_)
            | Message::Store(_)
            | Message::Admin(_)
            | Message::Worker(_) => 0,
        };
        OVERHEAD + payload
    }
}

impl SlotEvent {
    fn payload_bytes(&self) -> usize {
        match self {
            SlotEvent::Deliver { frame } => frame.payload.len(),
            SlotEvent::Gap { .. } => 0,
            SlotEvent::PresenceChange { change, .. } => change.member.body.len(),
            SlotEvent::Answer { answer, .. } => match answer {
                Answer::Joined(Ok(history)) | Answer::History(Ok(history)) => {
                    let members: usize = history.members.iter().flatten().map(|member| member.len()).sum();
                    payload_bytes(&history.frames) + members
                }
                Answer::Presence(roster) => roster.members.iter().map(|member| member.len()).sum(),
                Answer::Joined(Err(_)) | Answer::History(Err(_)) | Answer::Published(_) => 0,
            },
        }
    }
}

impl HandlerMessage {
    fn payload_bytes(&self) -> usize {
        match self {
            HandlerMessage::Direct(direct) => direct.payload.len(),
            HandlerMessage::Ack { args, .. } | HandlerMessage::AckReport { report: AckReport::Ack(args), .. } => {
                args.weight()
            }
            HandlerMessage::BroadcastAck(broadcast) => broadcast.payload.len(),
            HandlerMessage::AckReport { report: AckReport::Sent { .. } | AckReport::NoAck, .. }
            | HandlerMessage::Command { .. }
            | HandlerMessage::Survey(_)
            | HandlerMessage::SocketTask { .. }
            | HandlerMessage::SocketlessTask { .. } => 0,
        }
    }
}

/// Sends a reply. The requester may have stopped waiting, which is not an error.
pub(crate) fn reply<T>(to: oneshot::Sender<T>, value: T) {
    let _ = to.send(value);
}

fn payload_bytes(frames: &[Arc<Frame>]) -> usize {
    frames.iter().map(|frame| frame.payload.len()).sum()
}
