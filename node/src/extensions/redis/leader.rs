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
//! the messages of that half second.
//!
//! Invariants:
//! - This is a pure state machine, without a clock or a connection.
//! - Among nodes that can reach each other, one is the leader at any position in Redis's order.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// How often the leader sends a heartbeat.
const BEAT: Duration = Duration::from_millis(500);
/// How long followers wait for a heartbeat, and how long a new leader waits for its predecessor to finish.
const PATIENCE: Duration = Duration::from_secs(2);

/// A message that a node publishes on the election channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    /// The sender is the leader from this position on.
    Claims,
    /// The heartbeat: the sender is still the leader.
    Leads,
    /// The sender is shutting down, and leads only until another node claims.
    Leaves,
    /// The sender was replaced, and all messages that it published are acknowledged.
    Rests,
}

impl Word {
    const ALL: [Word; 4] = [Word::Claims, Word::Leads, Word::Leaves, Word::Rests];

    /// The message's text on the election channel.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Word::Claims => "claims",
            Word::Leads => "leads",
            Word::Leaves => "leaves",
            Word::Rests => "rests",
        }
    }

    /// Parses the text of an election message.
    pub(crate) fn read(text: &str) -> Option<Word> {
        Word::ALL.into_iter().find(|word| word.as_str() == text)
    }
}

/// An action for the code that drives the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Subscribe to messages, then call `handle_listening`.
    Listen,
    /// Unsubscribe from messages. Once those already received are acknowledged, publish `rests`.
    Rest,
    /// Publish an election message.
    Say(Word),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Not connected to Redis.
    Away,
    /// Another node leads, or none does. This node claims if no heartbeat arrives by the given time.
    Follows(Instant),
    /// There is no leader, and this node is subscribing to messages in order to claim.
    Prepares,
    /// Subscribed and waiting to receive its own claim, which is repeated at the given time.
    Claims(Instant),
    /// This node leads. The next heartbeat is due at the given time.
    Leads(Instant),
}

/// Another node, and the time until which it is assumed to be alive.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Other {
    name: String,
    until: Instant,
}

/// One node's state in the leader election.
#[derive(Debug)]
pub(crate) struct Lead {
    /// This node's name in election messages.
    name: String,
    state: State,
    /// The other node that leads, or that led most recently.
    last: Option<Other>,
    /// The previous leader, while its messages, which precede this node's, are not all acknowledged.
    awaited: Option<Other>,
    leaving: bool,
    outputs: VecDeque<Output>,
}

impl Lead {
    /// Creates the state of a disconnected node.
    pub(crate) fn new(name: String) -> Lead {
        Lead { name, state: State::Away, last: None, awaited: None, leaving: false, outputs: VecDeque::new() }
    }

    /// Whether this node is the leader, and so publishes the messages that arrive now.
    pub(crate) fn leads(&self) -> bool {
        matches!(self.state, State::Leads(_))
    }

    /// Whether this node must buffer messages until the previous leader has finished.
    pub(crate) fn awaits(&self) -> bool {
        self.awaited.is_some()
    }

    /// Whether this node is shutting down.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// Returns the next action to perform.
    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `handle_timeout` is due.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let due = match self.state {
            State::Follows(until) => (!self.leaving).then_some(until),
            State::Claims(at) | State::Leads(at) => Some(at),
            State::Away | State::Prepares => None,
        };
        due.into_iter().chain(self.awaited.as_ref().map(|other| other.until)).min()
    }

    /// Handles a new subscription to the election channel. A node that `led` when its connection broke claims
    /// immediately, because the other nodes probably lost theirs too.
    pub(crate) fn handle_connected(&mut self, led: bool, now: Instant) {
        self.state = State::Follows(if led { now } else { now + PATIENCE });
    }

    /// Handles the loss of the connection. Returns whether this node was the leader.
    pub(crate) fn handle_disconnected(&mut self) -> bool {
        (self.last, self.awaited) = (None, None);
        self.outputs.clear();
        matches!(std::mem::replace(&mut self.state, State::Away), State::Leads(_))
    }

    /// Handles the confirmation that the message subscriptions are active.
    pub(crate) fn handle_listening(&mut self, now: Instant) {
        if self.state == State::Prepares {
            self.claim(now);
        }
    }

    /// Handles the deadlines that have passed by `now`.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.awaited.take_if(|other| other.until <= now);
        match self.state {
            State::Follows(until) if until <= now && !self.leaving => self.prepare(),
            State::Claims(at) if at <= now => self.claim(now),
            State::Leads(at) if at <= now => self.beat(now),
            State::Away | State::Follows(_) | State::Prepares | State::Claims(_) | State::Leads(_) => {}
        }
    }

    /// Handles an election message from a node of this cluster, which may be this node.
    pub(crate) fn handle_word(&mut self, word: Word, by: &str, now: Instant) {
        if by == self.name {
            // Ignore a stale claim of this node: another node's claim has superseded it.
            if let (Word::Claims, State::Claims(_)) = (word, self.state) {
                let last = self.last.take().filter(|other| other.until > now);
                self.awaited = last.map(|other| Other { until: now + PATIENCE, ..other });
                self.state = State::Leads(now);
                self.handle_timeout(now);
            }
            return;
        }
        self.note(word, by, now);
        match (self.state, word) {
            (State::Away, _) | (_, Word::Rests) => {}
            // This node's own claim is later in the order and will win.
            (State::Claims(_), _) => {}
            // Either a partition left two leaders, or the other node has not read this node's claim yet. The node with
            // the lower name claims again.
            (State::Leads(_), Word::Leads | Word::Leaves) => {
                if self.name.as_str() < by && !self.leaving {
                    self.outputs.push_back(Output::Say(Word::Claims));
                }
            }
            (State::Follows(_), Word::Leaves) if !self.leaving => self.prepare(),
            (State::Prepares, Word::Leaves) => {}
            (State::Follows(_), _) => self.state = State::Follows(now + PATIENCE),
            (State::Prepares | State::Leads(_), _) => {
                self.state = State::Follows(now + PATIENCE);
                self.outputs.push_back(Output::Rest);
            }
        }
    }

    /// Tracks the other leader. Only a claim replaces a live one, because a replaced leader keeps sending heartbeats
    /// until it reads the claim.
    fn note(&mut self, word: Word, by: &str, now: Instant) {
        if word == Word::Rests {
            self.last.take_if(|other| other.name == by);
            self.awaited.take_if(|other| other.name == by);
        } else if word == Word::Claims || self.last.as_ref().is_none_or(|other| other.name == by || other.until <= now)
        {
            self.last = Some(Other { name: by.to_owned(), until: now + PATIENCE });
        }
    }

    /// Starts handing over leadership, because this node is shutting down.
    pub(crate) fn leave(&mut self, now: Instant) {
        self.leaving = true;
        if self.leads() {
            self.beat(now);
        }
    }

    fn prepare(&mut self) {
        self.state = State::Prepares;
        self.outputs.push_back(Output::Listen);
    }

    fn claim(&mut self, now: Instant) {
        self.state = State::Claims(now + PATIENCE);
        self.outputs.push_back(Output::Say(Word::Claims));
    }

    fn beat(&mut self, now: Instant) {
        self.state = State::Leads(now + BEAT);
        self.outputs.push_back(Output::Say(if self.leaving { Word::Leaves } else { Word::Leads }));
    }
}

#[cfg(test)]
mod tests;
