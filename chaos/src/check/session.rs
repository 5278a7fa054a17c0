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

use super::{
    Anomaly, Verdict,
    index::{Index, split},
};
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
    pub(super) fn joined(
        &mut self,
        index: &Index<'a>,
        who: &str,
        room: &'a str,
        (at, since, recovered, items): JoinReply<'a>,
        verdict: &mut Verdict,
    ) {
        if !std::mem::replace(&mut self.is_joined, true) {
            self.seen_since_join.clear();
            self.offsets.clear();
            self.numbers.clear();
        }
        let mut listed = HashSet::new();
        for item in items {
            if !listed.insert(&item.mid) {
                verdict.report(Anomaly::Duplicate, room, format!("{who} got {} twice in one history", item.mid));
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
                    let text = format!("{who} got `recovered: true` across epochs, from {since:?} to {at:?}");
                    verdict.report(Anomaly::Epoch, room, text);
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
                verdict.report(
                    Anomaly::Gap,
                    room,
                    format!("{who} joined since {since:?} and the reply has no `recovered` flag"),
                );
                self.begin(&at.epoch, at.offset, at.offset);
            }
            (None, _) => self.begin(&at.epoch, at.offset, at.offset),
        }
        // Within an epoch, the room's final position cannot be lower than a position that a join returned.
        if index
            .histories
            .get(room)
            .is_some_and(|history| history.at.epoch == at.epoch && history.at.offset < at.offset)
        {
            verdict.report(
                Anomaly::Epoch,
                room,
                format!("{who} joined at {at:?}, which is beyond the room's final position"),
            );
        }
    }

    pub(super) fn received(
        &mut self,
        index: &Index<'a>,
        who: &str,
        room: &'a str,
        mid: &'a str,
        verdict: &mut Verdict,
    ) {
        verdict.counts.deliveries += 1;
        match index.outcomes.get(mid) {
            None => {
                return verdict.report(
                    Anomaly::Phantom,
                    room,
                    format!("{who} received {mid}, which was never published"),
                );
            }
            Some(outcome) if outcome.room != room => {
                return verdict.report(Anomaly::Phantom, room, format!("{who} received {mid} of {}", outcome.room));
            }
            Some(outcome) if outcome.acks.is_empty() && !outcome.is_open => {
                verdict.report(Anomaly::Phantom, room, format!("{who} received {mid}, which was refused"));
            }
            Some(_) => {}
        }
        if !self.is_joined {
            verdict.report(Anomaly::Foreign, room, format!("{who} received {mid} and is not in the room"));
        }
        self.seen.insert(mid);
        if !self.seen_since_join.insert(mid) {
            return verdict.report(Anomaly::Duplicate, room, format!("{who} received {mid} again"));
        }
        let (publisher, number) = split(mid);
        if self.numbers.insert(publisher, number).is_some_and(|before| before >= number) {
            verdict.report(
                Anomaly::Reordered,
                room,
                format!("{who} received {mid} after a later one of its publisher"),
            );
        }
        let Some(position) = index.position_of(mid, self.span.as_ref().map(|span| span.epoch)) else { return };
        if index.is_sorted_position(room, mid, position) {
            return;
        }
        let before = self.offsets.insert(&position.epoch, position.offset);
        if before.is_some_and(|before| before >= position.offset) {
            let before = before.unwrap_or_default();
            self.offsets.insert(&position.epoch, before);
            verdict.report(Anomaly::Reordered, room, format!("{who} received {mid} at {position:?} after {before}"));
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
    pub(super) fn finish(mut self, index: &Index<'a>, who: &str, room: &'a str, verdict: &mut Verdict) {
        if !self.is_joined && !self.has_left && (self.span.is_some() || !self.ended.is_empty()) {
            verdict.report(Anomaly::Stuck, room, format!("{who} did not reconnect"));
        }
        let goes_on = self.is_joined;
        for span in std::mem::take(&mut self.ended) {
            self.missing(index, who, room, (&span, span.upto), verdict);
        }
        if let Some(span) = self.span.take() {
            self.missing(index, who, room, (&span, if goes_on { u64::MAX } else { span.upto }), verdict);
        }
    }

    fn missing(
        &self,
        index: &Index<'a>,
        who: &str,
        room: &'a str,
        (span, end): (&Span<'a>, u64),
        verdict: &mut Verdict,
    ) {
        for (offset, mid) in index.after(room, span.epoch, span.from).take_while(|(offset, _)| *offset <= end) {
            if !self.seen.contains(mid) {
                let anomaly = if offset < span.upto { Anomaly::Gap } else { Anomaly::Lost };
                verdict.report(anomaly, room, format!("{who} never saw {mid} at {offset} of {}", span.epoch));
            }
        }
    }
}
