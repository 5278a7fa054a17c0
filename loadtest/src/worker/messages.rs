//! Messages between the coordinator and its workers: one JSON value per line, over the worker's stdin and stdout.
//!
//! The coordinator sends `Setup` once, `Grow` for every ramp, and `Begin`, `Go` and `Settle` for every hold. It sends
//! `Go` only after all workers have replied `Armed`, so no message can reach a member that has not reset its counters.
//! A worker exits when its stdin closes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::send_times::SendTimes;
use crate::client::{Dialect, Endpoint};
use crate::scenario::behavior::{Content, Reconnect, Slow, Storm, TransportMix};
use crate::scenario::journey::Source;
use crate::scenario::plan::Pace;
use crate::util::stats::Latency;

/// A message from the coordinator to a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum WorkerCommand {
    /// Requests the worker's clock reading. Only valid before `Setup`.
    Clock,
    /// Configures the worker. Sent once, before any ramp.
    Setup(Box<Spec>),
    /// Makes members join or leave at a steady rate until there are `members` in total.
    Grow {
        /// The number of members across all workers. Each worker computes its own share.
        members: u32,
        /// The duration of the ramp.
        over_ns: u64,
    },
    /// Makes the publishers join their rooms. The reply is `Grown`.
    JoinPublishers,
    /// Resets the counters and prepares a new measurement.
    Begin(Phase),
    /// Starts publishing at `start_ns`.
    Go {
        /// The scheduled time of the first message ([`crate::util::clock::now_ns`]).
        start_ns: u64,
    },
    /// Stop publishing now.
    Halt,
    /// Publishing has ended: wait for remaining deliveries, then compare them with what each publisher sent.
    Settle(Vec<PublisherTotals>),
    /// The [`PublishResult::probes_for_all`] of all workers. It precedes `Settle` if there are any.
    ProbesForAll(BTreeMap<usize, PublisherTotals>),
}

/// A message from a worker to the coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum WorkerEvent {
    /// The reply to `Clock`.
    Clock {
        /// The worker's clock reading ([`crate::util::clock::now_ns`]).
        at_ns: u64,
    },
    /// The reply to `Grow`, once every client has joined, left or given up.
    Grown(Box<RampResult>),
    /// The reply to `Begin`: the worker has reset its counters and is ready for `Go`.
    Armed,
    /// A progress report, sent once per second.
    Tick(Box<Tick>),
    /// Publishing has ended, and every ack has arrived or timed out.
    Published(Box<PublishResult>),
    /// The reply to `Settle`.
    Settled(Box<ReceiveResult>),
    /// A problem that needs attention before the run ends.
    Alert(Alert),
    /// A line of `loadtest try`.
    Trace(String),
    /// The worker failed and is exiting.
    Fatal(String),
}

/// A problem with the server or the options. A worker reports each one once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Alert {
    /// A message for the user.
    Warning(String),
    /// The server refused a publish because the publisher is not in the room.
    NotMember,
    /// Publishing has had no effect since the run began, so continuing is pointless.
    NothingArrives,
}

/// Everything a worker needs to know about the test.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Spec {
    /// This worker's number.
    pub(crate) worker: u32,
    /// The offset to add to this worker's clock to get the coordinator's; 0 on the same machine.
    pub(crate) clock_offset_ns: i64,
    /// How many workers there are. Member, publisher or a journey's group `i` belongs to worker `i % workers`.
    pub(crate) workers: u32,
    /// Resolved server addresses. Member and publisher `i` connect to target `i % targets`.
    pub(crate) targets: Vec<Endpoint>,
    /// The authorities to trust, in DER; if empty, the system's.
    pub(crate) authorities: Vec<Vec<u8>>,
    /// Local addresses to connect from, round-robin; if empty, the kernel chooses.
    pub(crate) sources: Vec<IpAddr>,
    /// The events used to join and publish.
    pub(crate) dialect: Dialect,
    /// The members' transports.
    pub(crate) transport: TransportMix,
    /// The namespace: `/` or `/name`.
    pub(crate) namespace: String,
    /// The clients' auth payload as JSON; may be empty.
    pub(crate) auth: String,
    /// Room name, followed by a number when there are several.
    pub(crate) room: String,
    /// How many rooms. Publisher `i` publishes to room `i % rooms`.
    pub(crate) rooms: u32,
    /// Zipf exponent of the room sizes; 0 gives equal sizes.
    pub(crate) zipf: f64,
    /// Publishers across all workers. Each has its own connection.
    pub(crate) publishers: u16,
    /// Whether publishers join their rooms.
    pub(crate) publishers_join: bool,
    /// What payloads hold.
    pub(crate) content: Content,
    /// Size of every payload in bytes.
    pub(crate) payload: usize,
    /// Whether payloads are sent as binary attachments.
    pub(crate) binary: bool,
    /// Whether clients use the msgpack parser.
    pub(crate) msgpack: bool,
    /// The number of history items that a member requests when it joins.
    pub(crate) history: u32,
    /// Whether members join with presence.
    pub(crate) presence: bool,
    /// The share and read rate of slow readers.
    pub(crate) slow: Option<Slow>,
    /// Seconds that a member stays on average while messages are published.
    pub(crate) churn_s: Option<f64>,
    /// The mass disconnect that occurs in each measurement, if any.
    pub(crate) storm: Option<Storm>,
    /// How clients reconnect.
    pub(crate) reconnect: Reconnect,
    /// The journey that the members follow, if any.
    pub(crate) journey: Option<Source>,
    /// How long the end of a measurement waits for an ack or a delivery that the server owes.
    pub(crate) settle_ns: u64,
}

impl Spec {
    /// The index of the server to which member or publisher `index` connects.
    pub(crate) fn target(&self, index: u32) -> usize {
        index as usize % self.targets.len().max(1)
    }

    /// The position by which member `index` is assigned to a room, such that every room has members on every server.
    ///
    /// Equal rooms and servers are both taken in turn, which keeps the sizes exact. If the two cycles would coincide,
    /// the position is the one among the members of the same server.
    pub(crate) fn room_position(&self, index: u32) -> u32 {
        let targets = u32::try_from(self.targets.len()).unwrap_or(1).max(1);
        let coincide = (2..=targets).any(|factor| targets.is_multiple_of(factor) && self.rooms.is_multiple_of(factor));
        if coincide || self.zipf > 0.0 { index / targets } else { index }
    }

    /// The room of publisher `index`.
    pub(crate) fn room_of_publisher(&self, index: u16) -> u32 {
        u32::from(index) % self.rooms.max(1)
    }

    /// The position of publisher `index` among its room's publishers.
    pub(crate) fn rank_in_room(&self, index: u16) -> usize {
        usize::from(index) / self.rooms.max(1) as usize
    }

    /// How many publishers a room has at most.
    pub(crate) fn publishers_per_room(&self) -> usize {
        usize::from(self.publishers).div_ceil(self.rooms.max(1) as usize)
    }

    /// The name of room `index`.
    pub(crate) fn room_name(&self, index: u32) -> String {
        if self.rooms <= 1 { self.room.clone() } else { format!("{}-{index}", self.room) }
    }

    /// How many of the first `total` members belong to this worker.
    pub(crate) fn share(&self, total: u32) -> u32 {
        let (group, turn) = (self.group(), self.group() * self.workers);
        total / turn * group + (total % turn).saturating_sub(self.worker * group).min(group)
    }

    /// The index across all workers of this worker's member number `own`.
    pub(crate) fn member(&self, own: u32) -> u32 {
        let group = self.group();
        (own / group * self.workers + self.worker) * group + own % group
    }

    /// The number of consecutive members that belong to the same worker.
    pub(crate) fn group(&self) -> u32 {
        self.journey.as_ref().map_or(1, |journey| journey.group)
    }
}

/// The parameters of one measurement, a period of publishing.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Phase {
    /// The measurement's id, which every payload carries.
    pub(crate) run: u32,
    /// The publish rate, or in a closed loop the number of messages in flight per publisher.
    pub(crate) pace: Pace,
    /// How long to publish.
    pub(crate) duration_ns: u64,
}

/// One worker's results of a ramp (a period in which members join or leave).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RampResult {
    /// Members of this worker that are joined now.
    pub(crate) joined: u32,
    /// Members and publishers that gave up connecting.
    pub(crate) failed: u32,
    /// Connection attempts that were repeated.
    pub(crate) retries: u64,
    /// Join requests that were resent because no ack arrived.
    pub(crate) joins_resent: u64,
    /// Failed connection attempts by reason.
    pub(crate) reasons: BTreeMap<String, u64>,
    /// Latency from the start of the TCP connection to the Socket.IO CONNECT reply.
    pub(crate) connect: Latency,
    /// Latency from a join request to its ack.
    pub(crate) join: Latency,
    /// The fewest and most history items in a join ack.
    pub(crate) history: Option<(u32, u32)>,
    /// The duration of the ramp.
    pub(crate) elapsed_ns: u64,
    /// Processor time of this worker during the ramp.
    pub(crate) cpu_ns: u64,
}

/// A worker's progress report: totals, and latencies since the previous tick.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Tick {
    /// When the worker created the tick, so that rates do not depend on when it is received.
    pub(crate) at_ns: u64,
    /// Members joined now.
    pub(crate) joined: u32,
    /// Messages published in the current measurement.
    pub(crate) published: u64,
    /// Messages received in the current measurement, excluding duplicates.
    pub(crate) delivered: u64,
    /// Unexpected disconnects since the run began.
    pub(crate) disconnects: u64,
    /// Duplicate deliveries in the current measurement.
    pub(crate) duplicated: u64,
    /// Out-of-order deliveries in the current measurement.
    pub(crate) reordered: u64,
    /// Latency from intended send time to arrival, for the messages received since the previous report.
    pub(crate) deliver: Latency,
}

/// The messages that one publisher sent in a measurement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PublisherTotals {
    /// The publisher's index across all workers.
    pub(crate) publisher: u16,
    /// Messages sent, numbered from 0.
    pub(crate) sent: u32,
    /// Sequence numbers that were refused or never acked, ascending. Members are not expected to receive them.
    pub(crate) refused: Vec<u32>,
    pub(crate) times: SendTimes,
}

impl PublisherTotals {
    /// Counts the next message of one of `senders`.
    pub(crate) fn record(&mut self, intended_ns: u64, senders: usize) {
        self.times.record(self.sent, intended_ns, senders);
        self.sent += 1;
    }
}

/// Deliveries that did not happen.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Undelivered {
    /// The message was sent during a session of the member.
    pub(crate) lost: u64,
    /// The message was sent while the member had no session.
    pub(crate) missed: u64,
}

/// One worker's publishing results for a measurement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PublishResult {
    /// The totals of each of this worker's publishers.
    pub(crate) accounts: Vec<PublisherTotals>,
    /// The probes of a journey that are also owed to the users of other workers, by the rank of their sequence.
    pub(crate) probes_for_all: BTreeMap<usize, PublisherTotals>,
    /// The load generator's send delay: from the intended to the actual send time.
    pub(crate) slip: Latency,
    /// Latency from the intended send time to the publish ack.
    pub(crate) publish: Latency,
    /// Messages that were never acked.
    pub(crate) unanswered: u64,
    /// Acks whose offset did not increase within an epoch.
    pub(crate) offsets_back: u64,
    /// Acks whose epoch differed from that of the previous ack.
    pub(crate) epochs_changed: u64,
    /// Messages that a closed loop stopped waiting for after a timeout.
    pub(crate) stalls: u64,
    /// Refusals by their code.
    pub(crate) codes: BTreeMap<String, u64>,
    /// Processor time of this worker while it published.
    pub(crate) cpu_ns: u64,
    /// Time spent publishing and waiting for acks.
    pub(crate) window_ns: u64,
    /// Messages that this worker's members received during publishing, excluding duplicates.
    pub(crate) delivered: u64,
}

/// Statistics on member replacements and reconnects during a measurement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ChurnStats {
    /// Members that left through churn; each was replaced.
    pub(crate) left: u64,
    /// Connections dropped by the disconnect storm.
    pub(crate) struck: u64,
    /// Members that got back into their room after losing their connection.
    pub(crate) returned: u64,
    /// Reconnected members whose session was recovered, and which must therefore receive missed messages.
    pub(crate) recovered: u64,
    /// Failed connection attempts.
    pub(crate) failed: u64,
    /// Latency from the start of the TCP connection to the Socket.IO CONNECT reply, for replacements and reconnects.
    pub(crate) connect: Latency,
    /// Latency from a join request to its ack, for replacements and reconnects.
    pub(crate) join: Latency,
    /// Time from the loss of a connection until the member is back in its room.
    pub(crate) reconnect: Latency,
}

/// Results for the members that read slowly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SlowReaders {
    /// The number of slow readers.
    pub(crate) members: u32,
    /// Messages that slow readers read.
    pub(crate) delivered: u64,
    /// Closed connections that slow readers noticed. A reader notices only after reading all data sent before the
    /// close.
    pub(crate) cut: u64,
}

/// One worker's receiving results for a measurement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ReceiveResult {
    /// Members that were joined at the start.
    pub(crate) present: u32,
    /// Members that should have been joined at the end but were not.
    pub(crate) away: u32,
    /// Churn and reconnects.
    pub(crate) moves: ChurnStats,
    /// Results for slow readers, which all other fields exclude.
    pub(crate) slow: SlowReaders,
    /// Presence notifications received.
    pub(crate) notices: u64,
    /// Members that stayed for the whole measurement.
    pub(crate) members: u32,
    /// Messages that members received, excluding duplicates.
    pub(crate) delivered: u64,
    /// Messages that were sent during a member's session and never arrived, summed over the members.
    pub(crate) lost: u64,
    /// The missing deliveries, by the second of the measurement in which their messages were sent.
    pub(crate) undelivered: BTreeMap<u64, Undelivered>,
    /// When the measurement ended, without a final wait in which nothing arrived.
    pub(crate) end_ns: u64,
    /// The part of `lost` in whose place the member received `room:gap`.
    pub(crate) lost_announced: u64,
    /// The `room:gap` notices that members received.
    pub(crate) gaps: u64,
    /// Messages that a member had already received.
    pub(crate) duplicated: u64,
    /// Messages that came after a later one of the same publisher.
    pub(crate) reordered: u64,
    /// Messages from an earlier measurement, another room or an unknown publisher.
    pub(crate) foreign: u64,
    /// Connections that ended unexpectedly during the measurement.
    pub(crate) disconnects: u64,
    /// Those connections by the reason for their end.
    pub(crate) disconnect_reasons: BTreeMap<String, u64>,
    /// Bytes that members read from their sockets.
    pub(crate) bytes: u64,
    /// Delivery latency where member and publisher use the same server.
    pub(crate) local: Latency,
    /// Delivery latency where member and publisher use different servers.
    pub(crate) remote: Latency,
    /// For each room, how many members observed each message order. An order is identified by a hash.
    pub(crate) orders: BTreeMap<u32, BTreeMap<u64, u32>>,
    /// For each publisher and sequence number, the message's latency to the slowest of this worker's members, in
    /// microseconds.
    pub(crate) slowest: BTreeMap<u64, Vec<u32>>,
    /// Empty without a journey.
    pub(crate) journey: JourneyResult,
}

/// What one worker's users did in a measurement and the ramp before it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JourneyResult {
    /// How often a user reached the end of the journey.
    pub(crate) finished: u64,
    /// The steps by their position.
    pub(crate) steps: BTreeMap<usize, StepResult>,
}

/// How one step of a journey ended for a worker's users.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StepResult {
    /// How often it succeeded.
    pub(crate) done: u64,
    /// The time until it succeeded.
    pub(crate) latency: Latency,
    /// Its failures by reason.
    pub(crate) failures: BTreeMap<String, u64>,
}
