//! Checks the deliveries of one room to one session.
//!
//! Invariants:
//! - A session must receive every message of an epoch from its join until it is notified of lost continuity
//!   (`room:gap`, `recovered: false`) or joins without `since`.
//! - That obligation continues across a disconnect if the rejoin returns `recovered: true`.
//! - Delivery is once and in order per connection. Live messages carry no offset, so a client rejoins from its last
//!   known position and may receive again what it saw live after that position.
//! - A recovered session does not rejoin. For it, delivery is once and in order across all of its connections.

use std::collections::{HashMap, HashSet};

use super::index::{Index, split};
use super::{Anomaly, Verdict};
use crate::record::{Item, Position};

/// A join reply: the room's position, the requested `since`, the `recovered` flag, and the missed messages.
pub(super) type JoinReply<'a> = (&'a Position, Option<&'a Position>, Option<bool>, &'a [Item]);

/// A range of offsets in one epoch from which the session must miss no message.
#[derive(Debug)]
struct Span<'a> {
    epoch: &'a str,
    /// The start offset, exclusive.
    from: u64,
    /// The highest offset that the session has reached. A missing message below it is a gap.
    upto: u64,
}

/// The delivery state of one session in one room.
#[derive(Debug, Default)]
pub(super) struct Member<'a> {
    who: &'a str,
    room: &'a str,
    is_joined: bool,
    /// Whether the client left permanently, so that no reconnect is expected.
    has_left: bool,
    /// The messages received on any connection.
    seen: HashSet<&'a str>,
    /// The messages received since the session joined on this connection, live or in a join reply.
    seen_since_join: HashSet<&'a str>,
    /// For each epoch, the offset that the next live message must exceed.
    offsets: HashMap<&'a str, u64>,
    numbers: HashMap<&'a str, u64>,
    ended: Vec<Span<'a>>,
    span: Option<Span<'a>>,
}

impl<'a> Member<'a> {
    pub(super) fn new(who: &'a str, room: &'a str) -> Member<'a> {
        Member { who, room, ..Member::default() }
    }

    /// Reports a finding whose text begins with the session's name.
    fn report(&self, verdict: &mut Verdict, anomaly: Anomaly, text: &str) {
        verdict.report(anomaly, self.room, format!("{} {text}", self.who));
    }

    pub(super) fn joined(&mut self, index: &Index<'a>, reply: JoinReply<'a>, verdict: &mut Verdict) {
        let (at, since, recovered, items) = reply;
        if !std::mem::replace(&mut self.is_joined, true) {
            self.seen_since_join.clear();
            self.offsets.clear();
            self.numbers.clear();
        }
        let mut listed = HashSet::new();
        for item in items {
            if !listed.insert(&item.mid) {
                self.report(verdict, Anomaly::Duplicate, &format!("got {} twice in one history", item.mid));
            }
            self.seen.insert(&item.mid);
            self.seen_since_join.insert(&item.mid);
        }
        let offset = self.offsets.entry(&at.epoch).or_default();
        *offset = at.offset.max(*offset);
        match (since, recovered) {
            (Some(since), Some(true)) => {
                verdict.counts.recovered += 1;
                if since.epoch != at.epoch {
                    let text = format!("got `recovered: true` across epochs, from {since:?} to {at:?}");
                    self.report(verdict, Anomaly::Epoch, &text);
                }
                match &mut self.span {
                    Some(span) if span.epoch == at.epoch => span.upto = span.upto.max(at.offset),
                    _ => self.begin(&at.epoch, since.offset, at.offset),
                }
            }
            (Some(_), Some(false)) => {
                verdict.counts.not_recovered += 1;
                self.begin(&at.epoch, at.offset, at.offset);
            }
            (Some(since), None) => {
                let text = format!("joined since {since:?} and the reply has no `recovered` flag");
                self.report(verdict, Anomaly::Gap, &text);
                self.begin(&at.epoch, at.offset, at.offset);
            }
            (None, _) => self.begin(&at.epoch, at.offset, at.offset),
        }
        // Within an epoch, the room's final position cannot be lower than a position that a join returned.
        let last = index.histories.get(self.room).map(|history| history.at);
        if last.is_some_and(|last| last.epoch == at.epoch && last.offset < at.offset) {
            let text = format!("joined at {at:?}, which is beyond the room's final position");
            self.report(verdict, Anomaly::Epoch, &text);
        }
    }

    pub(super) fn received(&mut self, index: &Index<'a>, mid: &'a str, verdict: &mut Verdict) {
        verdict.counts.deliveries += 1;
        match index.outcomes.get(mid) {
            None => {
                return self.report(verdict, Anomaly::Phantom, &format!("received {mid}, which was never published"));
            }
            Some(outcome) if outcome.room != self.room => {
                return self.report(verdict, Anomaly::Phantom, &format!("received {mid} of {}", outcome.room));
            }
            Some(outcome) if outcome.acks.is_empty() && !outcome.is_open => {
                self.report(verdict, Anomaly::Phantom, &format!("received {mid}, which was refused"));
            }
            Some(_) => {}
        }
        if !self.is_joined {
            self.report(verdict, Anomaly::Foreign, &format!("received {mid} and is not in the room"));
        }
        self.seen.insert(mid);
        if !self.seen_since_join.insert(mid) {
            return self.report(verdict, Anomaly::Duplicate, &format!("received {mid} again"));
        }
        let (publisher, number) = split(mid);
        if self.numbers.insert(publisher, number).is_some_and(|before| before >= number) {
            self.report(verdict, Anomaly::Reordered, &format!("received {mid} after a later one of its publisher"));
        }
        let Some(position) = index.position_of(mid, self.span.as_ref().map(|span| span.epoch)) else { return };
        if index.is_sorted_position(self.room, mid, position) {
            return;
        }
        if let Some(before) = self.offsets.get(position.epoch.as_str()).filter(|before| **before >= position.offset) {
            self.report(verdict, Anomaly::Reordered, &format!("received {mid} at {position:?} after {before}"));
        } else {
            self.offsets.insert(&position.epoch, position.offset);
        }
        if let Some(span) = self.span.as_mut().filter(|span| span.epoch == position.epoch) {
            span.upto = span.upto.max(position.offset);
        }
    }

    /// Handles a `room:gap` notice.
    pub(super) fn gap(&mut self, at: &'a Position, verdict: &mut Verdict) {
        verdict.counts.gap_notices += 1;
        self.begin(&at.epoch, at.offset, at.offset);
    }

    /// Handles a disconnect. If the session later recovers, it must still receive the messages published meanwhile.
    pub(super) fn disconnected(&mut self) {
        self.is_joined = false;
    }

    /// Handles a permanent leave. No message after the last one received is required.
    pub(super) fn left(&mut self) {
        (self.is_joined, self.has_left) = (false, true);
    }

    /// Handles the recovery of the session, which restores its membership of this room.
    pub(super) fn recovered(&mut self) {
        self.is_joined = true;
    }

    fn begin(&mut self, epoch: &'a str, from: u64, upto: u64) {
        self.ended.extend(self.span.replace(Span { epoch, from, upto }));
    }

    /// Reports the missing messages at the end of the round.
    pub(super) fn finish(&self, index: &Index<'a>, verdict: &mut Verdict) {
        if !self.is_joined && !self.has_left && (self.span.is_some() || !self.ended.is_empty()) {
            self.report(verdict, Anomaly::Stuck, "did not reconnect");
        }
        for span in &self.ended {
            self.missing(index, span, span.upto, verdict);
        }
        if let Some(span) = &self.span {
            self.missing(index, span, if self.is_joined { u64::MAX } else { span.upto }, verdict);
        }
    }

    fn missing(&self, index: &Index<'a>, span: &Span<'a>, end: u64, verdict: &mut Verdict) {
        for (offset, mid) in index.after(self.room, span.epoch, span.from).take_while(|(offset, _)| *offset <= end) {
            if !self.seen.contains(mid) {
                let anomaly = if offset < span.upto { Anomaly::Gap } else { Anomaly::Lost };
                self.report(verdict, anomaly, &format!("never saw {mid} at {offset} of {}", span.epoch));
            }
        }
    }
}
