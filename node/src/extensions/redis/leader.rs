//! Leader election for the Redis bridge: exactly one node of the cluster publishes the messages that come from Redis.
//!
//! Redis delivers all messages to all subscribers in the same order, so a *claim* published there splits that order in
//! two. Messages before the claim belong to the old leader, and messages after it to the claimant. Both nodes see the
//! claim at the same position, so each message is published once, even if a node was paused. A node subscribes to
//! messages before it claims, so none is missed. Followers subscribe only to the election channel.
//!
//! The leader sends a heartbeat (*leads*), and asks for a successor before it shuts down (*leaves*). A replaced leader
//! sends *rests* once all of its messages are acknowledged. Its successor buffers messages until then, which preserves
//! their order in rooms. A node that receives nothing for `LEADER_TIMEOUT` claims and does not wait for a predecessor.
//! That timeout is the gap in messages after a leader is killed.
//!
//! Nodes that are unreachable over the mesh are ignored, so each side of a partition has a leader and its clients keep
//! receiving messages. After the partition heals, there are two leaders until the next heartbeat, and both may publish
//! the messages of that half second. `rejoin` makes an exception for a node that has also been cut off from Redis.
//!
//! Invariants:
//! - This is a pure state machine, without a clock or a connection.
//! - Among nodes that can reach each other, one is the leader at any position in Redis's order.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How long followers wait for a heartbeat, and how long a new leader waits for its predecessor to finish.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// A message that a node publishes on the election channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElectionMessage {
    /// The sender is the leader from this point in Redis's message order on.
    Claims,
    /// The heartbeat: the sender is still the leader.
    Leads,
    /// The sender is shutting down or distant, and leads only until another node claims.
    Leaves,
    /// The sender was replaced, and all messages that it published are acknowledged.
    Rests,
}

impl ElectionMessage {
    const ALL: [ElectionMessage; 4] =
        [ElectionMessage::Claims, ElectionMessage::Leads, ElectionMessage::Leaves, ElectionMessage::Rests];

    /// The message's text on the election channel.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ElectionMessage::Claims => "claims",
            ElectionMessage::Leads => "leads",
            ElectionMessage::Leaves => "leaves",
            ElectionMessage::Rests => "rests",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<ElectionMessage> {
        ElectionMessage::ALL.into_iter().find(|message| message.as_str() == text)
    }
}

/// An action for the code that drives the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Subscribe to the Redis channels that carry messages, then call `handle_listening`.
    Listen,
    /// Unsubscribe from the message channels. Once the messages already received are acknowledged, publish
    /// `ElectionMessage::Rests`.
    StepDown,
    Publish(ElectionMessage),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Disconnected,
    /// Another node leads, or none does. This node claims if no heartbeat arrives by the given time.
    Follower(Instant),
    /// There is no leader, and this node is subscribing to the message channels before it claims leadership.
    Subscribing,
    /// This node has claimed leadership and waits for Redis to echo the claim. It claims again at the given time.
    Candidate(Instant),
    /// This node leads. The next heartbeat is due at the given time.
    Leader(Instant),
}

/// Another node, and the time until which it is assumed to be alive.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Peer {
    name: String,
    until: Instant,
}

/// One node's state in the leader election.
#[derive(Debug, Default)]
pub(crate) struct Election {
    /// This node's name in election messages.
    name: String,
    state: State,
    /// The other node that leads, or that led most recently.
    last: Option<Peer>,
    /// The previous leader, until it reports that its messages are acknowledged. This node's messages must wait for
    /// those.
    awaited: Option<Peer>,
    /// Until then, another node's heartbeat only shows that it has not read this leader's claim yet.
    claim_spreads_until: Option<Instant>,
    /// This node has claimed again as the leader, and Redis has not echoed that yet.
    has_open_claim: bool,
    leaving: bool,
    /// This node is far from the others, so it leads only while none of them does.
    is_distant: bool,
    outputs: VecDeque<Output>,
}

impl Election {
    /// Creates the state of a disconnected node.
    pub(crate) fn new(name: String) -> Election {
        Election { name, ..Election::default() }
    }

    /// Whether this node is the leader, and so publishes the messages that arrive now.
    pub(crate) fn leads(&self) -> bool {
        matches!(self.state, State::Leader(_))
    }

    /// Whether this node must buffer messages until the previous leader has finished.
    pub(crate) fn awaits_predecessor(&self) -> bool {
        self.awaited.is_some()
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving
    }

    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `handle_timeout` is due.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let due = match self.state {
            State::Follower(until) => (!self.leaving).then_some(until),
            State::Candidate(at) | State::Leader(at) => Some(at),
            State::Disconnected | State::Subscribing => None,
        };
        due.into_iter().chain(self.awaited.as_ref().map(|other| other.until)).min()
    }

    /// Handles a new subscription to the leader election channel. With `is_vacant`, this node claims leadership at once
    /// instead of waiting for `LEADER_TIMEOUT`. The caller sets that if no other node is subscribed, or if this node
    /// was the leader when its Redis connection broke.
    pub(crate) fn handle_connected(&mut self, is_vacant: bool, now: Instant) {
        self.state = State::Follower(if is_vacant { now } else { now + LEADER_TIMEOUT });
    }

    /// Handles the loss of the connection. Returns whether this node was the leader.
    pub(crate) fn handle_disconnected(&mut self) -> bool {
        (self.last, self.awaited, self.has_open_claim) = (None, None, false);
        self.outputs.clear();
        matches!(std::mem::replace(&mut self.state, State::Disconnected), State::Leader(_))
    }

    /// Handles the confirmation that the message subscriptions are active.
    pub(crate) fn handle_listening(&mut self, now: Instant) {
        if self.state == State::Subscribing {
            self.claim(now);
        }
    }

    /// Handles the deadlines that have passed by `now`.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.awaited.take_if(|other| other.until <= now);
        match self.state {
            State::Follower(until) if until <= now && !self.leaving => self.prepare(),
            State::Candidate(at) if at <= now => self.claim(now),
            State::Leader(at) if at <= now => self.heartbeat(now),
            State::Disconnected | State::Follower(_) | State::Subscribing | State::Candidate(_) | State::Leader(_) => {}
        }
    }

    /// Handles an election message from a node of this cluster, which may be this node.
    pub(crate) fn handle_message(&mut self, message: ElectionMessage, sender: &str, now: Instant) {
        if sender == self.name {
            self.has_open_claim &= message != ElectionMessage::Claims;
            // This node's own claim makes it leader only if it is still a candidate. Otherwise another node's claim has
            // superseded it.
            if let (ElectionMessage::Claims, State::Candidate(_)) = (message, self.state) {
                let last = self.last.take().filter(|other| other.until > now);
                self.awaited = last.map(|other| Peer { until: now + LEADER_TIMEOUT, ..other });
                (self.state, self.claim_spreads_until) = (State::Leader(now), Some(now + LEADER_TIMEOUT));
                self.handle_timeout(now);
            }
            return;
        }
        self.track_leader(message, sender, now);
        match (self.state, message) {
            (State::Disconnected, _) | (_, ElectionMessage::Rests) => {}
            // This node's claim has not come back yet, so it is later in Redis's order and will win.
            (State::Candidate(_), _) => {}
            // Either a partition left two leaders, or the other node has not read this node's claim yet. The node with
            // the lower name claims again.
            (State::Leader(_), ElectionMessage::Leads | ElectionMessage::Leaves) => {
                let has_spread = self.claim_spreads_until.is_none_or(|until| until <= now);
                if has_spread && self.name.as_str() < sender && !self.wants_successor() {
                    (self.has_open_claim, self.claim_spreads_until) = (true, Some(now + LEADER_TIMEOUT));
                    self.outputs.push_back(Output::Publish(ElectionMessage::Claims));
                }
            }
            // The open claim will replace the sender. If this node stepped down too, none would lead.
            (State::Leader(_), ElectionMessage::Claims) if self.has_open_claim => {
                self.state = State::Candidate(now + LEADER_TIMEOUT);
            }
            (State::Follower(_), ElectionMessage::Leaves) if !self.wants_successor() => self.prepare(),
            (State::Subscribing, ElectionMessage::Leaves) => {}
            (State::Follower(_), _) => self.state = State::Follower(now + LEADER_TIMEOUT),
            (State::Subscribing | State::Leader(_), _) => {
                self.state = State::Follower(now + LEADER_TIMEOUT);
                self.outputs.push_back(Output::StepDown);
            }
        }
    }

    /// Records which other node leads. Only a claim replaces a leader that is still alive, because a replaced leader
    /// keeps sending heartbeats until it reads the claim.
    fn track_leader(&mut self, message: ElectionMessage, sender: &str, now: Instant) {
        if message == ElectionMessage::Rests {
            self.last.take_if(|other| other.name == sender);
            self.awaited.take_if(|other| other.name == sender);
        } else if message == ElectionMessage::Claims
            || self.last.as_ref().is_none_or(|other| other.name == sender || other.until <= now)
        {
            self.last = Some(Peer { name: sender.to_owned(), until: now + LEADER_TIMEOUT });
        }
    }

    /// Starts handing over leadership, because this node is shutting down.
    pub(crate) fn leave(&mut self, now: Instant) {
        self.leaving = true;
        if self.leads() {
            self.heartbeat(now);
        }
    }

    pub(crate) fn set_distant(&mut self, is_distant: bool) {
        self.is_distant = is_distant;
    }

    fn wants_successor(&self) -> bool {
        self.leaving || self.is_distant
    }

    fn prepare(&mut self) {
        self.state = State::Subscribing;
        self.outputs.push_back(Output::Listen);
    }

    fn claim(&mut self, now: Instant) {
        self.state = State::Candidate(now + LEADER_TIMEOUT);
        self.outputs.push_back(Output::Publish(ElectionMessage::Claims));
    }

    fn heartbeat(&mut self, now: Instant) {
        self.state = State::Leader(now + HEARTBEAT_INTERVAL);
        let message = if self.wants_successor() { ElectionMessage::Leaves } else { ElectionMessage::Leads };
        self.outputs.push_back(Output::Publish(message));
    }
}

#[cfg(test)]
mod tests;
