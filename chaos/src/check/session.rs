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
use crate::record::{Item, Place};

/// A join reply: the room's position, the requested `since`, the `recovered` flag, and the missed messages.
pub(super) type Answer<'a> = (&'a Place, Option<&'a Place>, Option<bool>, &'a [Item]);

/// A range of offsets in one epoch from which the session must miss no message.
#[derive(Debug)]
struct Stay<'a> {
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
    here: HashSet<&'a str>,
    /// For each epoch, the offset that the next live message must exceed.
    offsets: HashMap<&'a str, u64>,
    numbers: HashMap<&'a str, u64>,
    ended: Vec<Stay<'a>>,
    stay: Option<Stay<'a>>,
}

impl<'a> Member<'a> {
    pub(super) fn joined(
        &mut self,
        index: &Index<'a>,
        who: &str,
        room: &'a str,
        (at, since, recovered, items): Answer<'a>,
        verdict: &mut Verdict,
    ) {
        if !std::mem::replace(&mut self.is_joined, true) {
            self.here.clear();
            self.offsets.clear();
            self.numbers.clear();
        }
        let mut listed = HashSet::new();
        for item in items {
            if !listed.insert(&item.mid) {
                verdict.find(Anomaly::Duplicate, room, format!("{who} got {} twice in one history", item.mid));
            }
            self.seen.insert(&item.mid);
            self.here.insert(&item.mid);
        }
        let offset = self.offsets.entry(&at.epoch).or_default();
        *offset = at.offset.max(*offset);
        match (since, recovered) {
            (Some(since), Some(true)) => {
                verdict.counts.recovered += 1;
                if since.epoch != at.epoch {
                    let text = format!("{who} got `recovered: true` across epochs, from {since:?} to {at:?}");
                    verdict.find(Anomaly::Epoch, room, text);
                }
                match &mut self.stay {
                    Some(stay) if stay.epoch == at.epoch => stay.upto = stay.upto.max(at.offset),
                    _ => self.begin(&at.epoch, since.offset, at.offset),
                }
            }
            (Some(_), Some(false)) => {
                verdict.counts.not_recovered += 1;
                self.begin(&at.epoch, at.offset, at.offset);
            }
            (Some(since), None) => {
                verdict.find(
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
            verdict.find(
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
        match index.fates.get(mid) {
            None => {
                return verdict.find(
                    Anomaly::Phantom,
                    room,
                    format!("{who} received {mid}, which was never published"),
                );
            }
            Some(fate) if fate.room != room => {
                return verdict.find(Anomaly::Phantom, room, format!("{who} received {mid} of {}", fate.room));
            }
            Some(fate) if fate.acks.is_empty() && !fate.is_open => {
                verdict.find(Anomaly::Phantom, room, format!("{who} received {mid}, which was refused"));
            }
            Some(_) => {}
        }
        if !self.is_joined {
            verdict.find(Anomaly::Foreign, room, format!("{who} received {mid} and is not in the room"));
        }
        self.seen.insert(mid);
        if !self.here.insert(mid) {
            return verdict.find(Anomaly::Duplicate, room, format!("{who} received {mid} again"));
        }
        let (publisher, number) = split(mid);
        if self.numbers.insert(publisher, number).is_some_and(|before| before >= number) {
            verdict.find(Anomaly::Reordered, room, format!("{who} received {mid} after a later one of its publisher"));
        }
        let Some(place) = index.place_of(mid) else { return };
        let before = self.offsets.insert(&place.epoch, place.offset);
        if before.is_some_and(|before| before >= place.offset) {
            let before = before.unwrap_or_default();
            self.offsets.insert(&place.epoch, before);
            verdict.find(Anomaly::Reordered, room, format!("{who} received {mid} at {place:?} after {before}"));
        }
        if let Some(stay) = self.stay.as_mut().filter(|stay| stay.epoch == place.epoch) {
            stay.upto = stay.upto.max(place.offset);
        }
    }

    /// Handles a `room:gap` notice.
    pub(super) fn told(&mut self, at: &'a Place, verdict: &mut Verdict) {
        verdict.counts.gaps_told += 1;
        self.begin(&at.epoch, at.offset, at.offset);
    }

    /// Handles a disconnect. The current range continues if the session later recovers.
    pub(super) fn leave(&mut self) {
        self.is_joined = false;
    }

    /// Handles a permanent leave. No message after the last one received is required.
    pub(super) fn go(&mut self) {
        (self.is_joined, self.has_left) = (false, true);
    }

    /// Handles the recovery of the session, which restores its membership of this room.
    pub(super) fn go_on(&mut self) {
        self.is_joined = true;
    }

    fn begin(&mut self, epoch: &'a str, from: u64, upto: u64) {
        self.ended.extend(self.stay.replace(Stay { epoch, from, upto }));
    }

    /// Reports the missing messages at the end of the round.
    pub(super) fn finish(mut self, index: &Index<'a>, who: &str, room: &'a str, verdict: &mut Verdict) {
        if !self.is_joined && !self.has_left && (self.stay.is_some() || !self.ended.is_empty()) {
            verdict.find(Anomaly::Stuck, room, format!("{who} did not reconnect"));
        }
        let goes_on = self.is_joined;
        for stay in std::mem::take(&mut self.ended) {
            self.missing(index, who, room, (&stay, stay.upto), verdict);
        }
        if let Some(stay) = self.stay.take() {
            self.missing(index, who, room, (&stay, if goes_on { u64::MAX } else { stay.upto }), verdict);
        }
    }

    fn missing(
        &self,
        index: &Index<'a>,
        who: &str,
        room: &'a str,
        (stay, end): (&Stay<'a>, u64),
        verdict: &mut Verdict,
    ) {
        for (offset, mid) in index.after(room, stay.epoch, stay.from).take_while(|(offset, _)| *offset <= end) {
            if !self.seen.contains(mid) {
                let anomaly = if offset < stay.upto { Anomaly::Gap } else { Anomaly::Lost };
                verdict.find(anomaly, room, format!("{who} never saw {mid} at {offset} of {}", stay.epoch));
            }
        }
    }
}
