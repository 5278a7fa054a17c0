//! Which node of the cluster takes what comes from Redis: exactly one, the lead.
//!
//! Redis itself decides. It gives all messages one order, the same to everybody, so a word that is published there splits that
//! order in two: whatever comes before a node's *claim* is still the old lead's, whatever comes behind it is the claimant's. Both
//! hear the claim in its place, so a message at the moment of a change is taken once, even if a node slept meanwhile. A node
//! subscribes to messages first and claims then, so none is missed either; the others hear these words and nothing else.
//!
//! The lead says that it is there (*leads*), and before it stops that somebody should claim (*leaves*). When all that an old lead
//! took is with its rooms it *rests*; its successor keeps what comes until then, so that rooms get it in its order. Who hears
//! nothing for `PATIENCE` claims, and waits for nobody. That long is the gap after a lead was killed.
//!
//! Words of nodes that cannot be reached over the mesh do not count: each side of a cut cluster has a lead, since clients of both
//! want to hear. When the cut is healed there are two until the next `BEAT`; what comes in that half second may be taken by both.
//!
//! Invariants: a value: no clock, no connection; of nodes that can reach each other, one leads at any place of the order.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// How often the lead says that it is there.
const BEAT: Duration = Duration::from_millis(500);
/// How long others believe it, and how long a successor waits until it rests.
const PATIENCE: Duration = Duration::from_secs(2);

/// A word of a node to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    /// From here on I take what comes.
    Claims,
    /// I still do.
    Leads,
    /// I do until somebody else claims, which should be soon.
    Leaves,
    /// Somebody else does, and all that I took is with its rooms.
    Rests,
}

impl Word {
    const ALL: [Word; 4] = [Word::Claims, Word::Leads, Word::Leaves, Word::Rests];

    /// As it is written.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Word::Claims => "claims",
            Word::Leads => "leads",
            Word::Leaves => "leaves",
            Word::Rests => "rests",
        }
    }

    /// The word that is written like this.
    pub(crate) fn read(text: &str) -> Option<Word> {
        Word::ALL.into_iter().find(|word| word.as_str() == text)
    }
}

/// What the driver has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Subscribe to messages, then call `handle_listening`.
    Listen,
    /// Messages are no longer wanted. When those that were taken are with their rooms, say that this node rests.
    Rest,
    /// Publish a word.
    Say(Word),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Not connected.
    Away,
    /// Somebody else leads, or nobody: heard of until then.
    Follows(Instant),
    /// Nobody leads, and this node is about to hear messages.
    Prepares,
    /// It hears them, and its claim is on its way; said again then.
    Claims(Instant),
    /// The next beat is due then.
    Leads(Instant),
}

/// Another node, and until when it is believed to be there.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Other {
    name: String,
    until: Instant,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Lead {
    /// This node's name among the others.
    name: String,
    state: State,
    /// Who leads, or led last, besides this node.
    last: Option<Other>,
    /// Whose messages go before ours, and are not all with their rooms.
    awaited: Option<Other>,
    leaving: bool,
    outputs: VecDeque<Output>,
}

impl Lead {
    /// A node that is not connected.
    pub(crate) fn new(name: String) -> Lead {
        Lead { name, state: State::Away, last: None, awaited: None, leaving: false, outputs: VecDeque::new() }
    }

    /// Whether what comes now is this node's.
    pub(crate) fn leads(&self) -> bool {
        matches!(self.state, State::Leads(_))
    }

    /// Whether what is this node's has to be kept for now.
    pub(crate) fn awaits(&self) -> bool {
        self.awaited.is_some()
    }

    /// Whether this node said that it stops soon.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// The next thing to do.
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

    /// The words of others are heard from here on. Who led when the connection broke does not wait: everybody's broke.
    pub(crate) fn handle_connected(&mut self, led: bool, now: Instant) {
        self.state = State::Follows(if led { now } else { now + PATIENCE });
    }

    /// Nothing is heard any more; whether this node led.
    pub(crate) fn handle_disconnected(&mut self) -> bool {
        (self.last, self.awaited) = (None, None);
        self.outputs.clear();
        matches!(std::mem::replace(&mut self.state, State::Away), State::Leads(_))
    }

    /// Messages are heard from here on.
    pub(crate) fn handle_listening(&mut self, now: Instant) {
        if self.state == State::Prepares {
            self.claim(now);
        }
    }

    /// Time passed.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.awaited.take_if(|other| other.until <= now);
        match self.state {
            State::Follows(until) if until <= now && !self.leaving => self.prepare(),
            State::Claims(at) if at <= now => self.claim(now),
            State::Leads(at) if at <= now => self.beat(now),
            State::Away | State::Follows(_) | State::Prepares | State::Claims(_) | State::Leads(_) => {}
        }
    }

    /// A node of this cluster, which may be this one, said a word.
    pub(crate) fn handle_word(&mut self, word: Word, by: &str, now: Instant) {
        if by == self.name {
            // An old claim means nothing: somebody else's came behind it.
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
            // This node's own claim comes behind it and will count.
            (State::Claims(_), _) => {}
            // Two lead, since they could not reach each other: one of them claims again. Or it has not read our claim yet.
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

    /// Remembers who leads besides this node. Only a claim puts one in the place of another: who was replaced may speak on
    /// until it has read of it.
    fn note(&mut self, word: Word, by: &str, now: Instant) {
        if word == Word::Rests {
            self.last.take_if(|other| other.name == by);
            self.awaited.take_if(|other| other.name == by);
        } else if word == Word::Claims || self.last.as_ref().is_none_or(|other| other.name == by || other.until <= now)
        {
            self.last = Some(Other { name: by.to_owned(), until: now + PATIENCE });
        }
    }

    /// This node stops soon.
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
