//! Simulated publishers and room members that behave like a client library.
//!
//! Publishers keep their order, resend refused or timed-out messages under the same `id`, and move to another node when
//! theirs dies. Members join, leave, rejoin from their last position, and record what they receive.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Event, Input, Ms, Simulation,
    checker::{Key, MessageRecord, Segment},
};
use crate::{
    slot::{Answer, History, Position, RequestId, Want},
    wire::message::{Frame, Refusal},
};

/// How long a publisher waits for a reply before it treats the attempt as lost.
const REPLY_TIMEOUT: Ms = 12_000;

/// One attempt to publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    /// Sent with this request token, and waiting for the reply.
    Sent(u64),
    /// Failed, and waiting to be resent in order.
    Again,
}

/// A simulated client that publishes numbered messages to one room.
#[derive(Debug)]
pub(super) struct Publisher {
    pub(super) room: usize,
    pub(super) at: Option<usize>,
    /// Whether the publisher's messages carry an `id`, which makes resends safe.
    pub(super) ids: bool,
    pub(super) window: usize,
    pub(super) every: Ms,
    pub(super) next: u32,
    pub(super) open: BTreeMap<u32, Attempt>,
}

/// A simulated client that joins one room and records what it receives.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) room: usize,
    pub(super) shard: u8,
    pub(super) at: Option<usize>,
    /// The pending join: its token and the history that it requested.
    pub(super) joining: Option<(u64, Want)>,
    /// The messages received since the last join or gap; `None` while the client is not in the room.
    pub(super) segment: Option<Segment>,
    /// The last known position, from which the member rejoins.
    pub(super) cursor: Option<Position>,
    /// The messages that the member has received. Cleared by a join that is not recovered.
    pub(super) known: BTreeSet<Key>,
    /// Whether the member repeatedly leaves and rejoins.
    pub(super) rejoins: bool,
}

/// The client request that a reply belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClientRequest {
    Publish(usize, u32),
    Join(usize),
    /// A history read by the checker.
    Reading,
    /// The deletion with this index in the checker.
    Delete(usize),
}

impl Simulation {
    pub(super) fn new_request(&mut self, request: ClientRequest, shard: u8) -> RequestId {
        self.tokens += 1;
        self.client_requests.insert(self.tokens, request);
        RequestId { shard, token: self.tokens }
    }

    /// A random node that accepts clients, if there is one.
    pub(super) fn some_node(&mut self) -> Option<usize> {
        let ready: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].takes_clients()).collect();
        ready.get(self.index_below(ready.len())).copied()
    }

    /// Sends the publisher's next message if its window allows, and schedules the one after.
    pub(super) fn publish(&mut self, client: usize) {
        let every = self.publishers[client].every;
        if self.publishing {
            let next = every / 2 + self.rng.below(every);
            self.schedule(next, Event::Publish(client));
        }
        let publisher = &self.publishers[client];
        let waits = publisher.open.values().any(|attempt| *attempt == Attempt::Again);
        if publisher.at.is_none() || waits || publisher.open.len() >= publisher.window || !self.publishing {
            return;
        }
        let seq = publisher.next;
        self.publishers[client].next += 1;
        let key = Key::of(client, seq);
        let (room, first_sent) = (self.publishers[client].room, self.now);
        let undisturbed = self.publishers[client].at.is_some_and(|at| self.nodes[at].exempt_until <= self.now);
        self.checker.messages.insert(key, MessageRecord { room, first_sent, undisturbed, ..MessageRecord::default() });
        self.count("published");
        self.attempt(client, seq);
    }

    fn attempt(&mut self, client: usize, seq: u32) {
        let Some(node) = self.publishers[client].at else { return };
        let request_id = self.new_request(ClientRequest::Publish(client, seq), 0);
        self.publishers[client].open.insert(seq, Attempt::Sent(request_id.token));
        let key = Key::of(client, seq);
        let alive = self.alive();
        if let Some(record) = self.checker.messages.get_mut(&key) {
            record.orphaned |= !record.held.is_empty() && record.held.is_disjoint(&alive);
            record.attempts += 1;
        }
        let (room, ids) = (self.publishers[client].room, self.publishers[client].ids);
        self.schedule(REPLY_TIMEOUT, Event::PublishTimeout { who: client, seq, token: request_id.token });
        self.input(node, Input::Publish { room, key, ids, request_id });
    }

    /// Fails a publish attempt that got no reply in time.
    pub(super) fn time_out_publish(&mut self, client: usize, seq: u32, token: u64) {
        if self.publishers[client].open.get(&seq) == Some(&Attempt::Sent(token)) {
            self.client_requests.remove(&token);
            self.fail(client, seq, true);
        }
    }

    /// Handles a failed attempt. `unknown` means that it may have taken effect anyway.
    fn fail(&mut self, client: usize, seq: u32, unknown: bool) {
        let key = Key::of(client, seq);
        if let Some(record) = self.checker.messages.get_mut(&key) {
            record.unknown |= unknown;
        }
        self.count(if unknown { "unanswered" } else { "refused" });
        if self.publishers[client].ids {
            self.publishers[client].open.insert(seq, Attempt::Again);
            let wait = 200 + self.rng.below(600);
            self.schedule(wait, Event::Resend(client));
        } else {
            self.publishers[client].open.remove(&seq);
        }
    }

    /// Resends the publisher's failed messages in order.
    pub(super) fn resend(&mut self, client: usize) {
        let open = self.publishers[client].open.iter();
        let again: Vec<u32> = open.filter(|(_, attempt)| **attempt == Attempt::Again).map(|(seq, _)| *seq).collect();
        if self.publishers[client].at.is_some() {
            for seq in again {
                self.attempt(client, seq);
            }
        }
    }

    fn published(&mut self, node: usize, (client, seq): (usize, u32), token: u64, result: Result<Position, Refusal>) {
        if self.publishers[client].open.get(&seq) != Some(&Attempt::Sent(token)) {
            return;
        }
        match result {
            Ok(position) => {
                self.publishers[client].open.remove(&seq);
                let (key, room, now) = (Key::of(client, seq), self.publishers[client].room, self.now);
                self.count("acked");
                self.checker.record_ack(key, position, now);
                self.record_delivery(Some(node), room, (position.lineage, position.n), key);
            }
            Err(why) => self.fail(client, seq, matches!(why, Refusal::Timeout | Refusal::Internal)),
        }
    }

    /// Disconnects the clients of a node. The outcome of their pending publishes is unknown.
    pub(super) fn lose_clients(&mut self, node: usize) {
        for client in 0..self.publishers.len() {
            if self.publishers[client].at != Some(node) {
                continue;
            }
            self.publishers[client].at = None;
            let open: Vec<u32> = self.publishers[client].open.keys().copied().collect();
            for seq in open {
                let key = Key::of(client, seq);
                let record = self.checker.messages.get_mut(&key).unwrap();
                (record.unknown, record.undisturbed) = (true, false);
                if self.publishers[client].ids {
                    self.publishers[client].open.insert(seq, Attempt::Again);
                } else {
                    self.publishers[client].open.remove(&seq);
                }
            }
            let wait = 500 + self.rng.below(1_000);
            self.schedule(wait, Event::Attach(client));
        }
        for client in 0..self.members.len() {
            if self.members[client].at == Some(node) {
                self.members[client].at = None;
                self.members[client].joining = None;
                self.end_segment(client, false);
                let wait = 500 + self.rng.below(1_000);
                self.schedule(wait, Event::Join(client));
            }
        }
    }

    /// Exempts the pending publishes at a faulty node from the latency check.
    pub(super) fn exempt_clients(&mut self, node: usize) {
        for (client, publisher) in self.publishers.iter().enumerate().filter(|(_, it)| it.at == Some(node)) {
            for seq in publisher.open.keys() {
                self.checker.messages.get_mut(&Key::of(client, *seq)).unwrap().undisturbed = false;
            }
        }
    }

    /// Connects the publisher to a random node.
    pub(super) fn attach(&mut self, client: usize) {
        if self.publishers[client].at.is_some() {
            return;
        }
        match self.some_node() {
            Some(node) => {
                self.publishers[client].at = Some(node);
                self.resend(client);
            }
            None => self.schedule(500, Event::Attach(client)),
        }
    }

    /// Sends the member's join to its node, or to a random one if it has none.
    pub(super) fn join(&mut self, client: usize) {
        if self.members[client].joining.is_some() || self.members[client].segment.is_some() {
            return;
        }
        let node = match self.members[client].at.or_else(|| self.some_node()) {
            Some(node) if self.nodes[node].takes_clients() => node,
            Some(_) | None => {
                self.members[client].at = None;
                return self.schedule(500, Event::Join(client));
            }
        };
        let want = match (self.members[client].cursor, self.rng.below(10)) {
            (Some(Position { lineage: epoch, n }), 0..=6) => Want::Since { after: n, lineage: Some(epoch) },
            (_, 7 | 8) => Want::Nothing,
            (_, _) => Want::Last(u32::try_from(1 + self.rng.below(30)).unwrap()),
        };
        let request_id = self.new_request(ClientRequest::Join(client), self.members[client].shard);
        self.members[client].at = Some(node);
        self.members[client].joining = Some((request_id.token, want));
        let room = self.members[client].room;
        self.input(node, Input::Join { room, want, request_id });
    }

    /// Makes the member leave its room, and schedules a rejoin.
    pub(super) fn leave(&mut self, client: usize) {
        let Some(node) = self.members[client].at.filter(|_| self.members[client].segment.is_some()) else { return };
        let (room, shard) = (self.members[client].room, self.members[client].shard);
        self.end_segment(client, false);
        self.count("left");
        self.input(node, Input::Leave { room, shard });
        if self.rng.below(3) == 0 {
            self.members[client].at = None;
        }
        let wait = 500 + self.rng.below(5_000);
        self.schedule(wait, Event::Join(client));
    }

    /// Whether this node's shard has a member of the room.
    pub(super) fn has_member(&self, node: usize, shard: u8, room: usize) -> bool {
        !self.listeners(node, shard, room).is_empty()
    }

    pub(super) fn end_segment(&mut self, client: usize, open: bool) {
        if let Some(mut segment) = self.members[client].segment.take() {
            segment.open = open;
            self.checker.close(client, self.members[client].room, segment);
        }
    }

    pub(super) fn handle_reply(&mut self, node: usize, request_id: RequestId, answer: Answer) {
        let token = request_id.token;
        let Some(request) = self.client_requests.remove(&token) else { return };
        match (request, answer) {
            (ClientRequest::Publish(client, seq), Answer::Published(result)) => {
                self.published(node, (client, seq), token, result);
            }
            (ClientRequest::Join(client), Answer::Joined(result)) => {
                let Some((_, want)) = self.members[client].joining.take_if(|(open, _)| *open == token) else { return };
                match result {
                    Ok(history) => self.joined(client, want, &history),
                    Err(_) => {
                        let wait = 300 + self.rng.below(500);
                        self.schedule(wait, Event::Join(client));
                    }
                }
            }
            (ClientRequest::Delete(index), Answer::Published(result)) => {
                self.checker.deletions[index].acked = result.ok().map(|_| self.now);
                self.count(if result.is_ok() { "deletions" } else { "failed deletions" });
            }
            (ClientRequest::Reading, Answer::History(result)) => drop(self.readings.insert((node, token), result)),
            (request, answer) => self.checker.report(format!("unexpected reply to {request:?}: {answer:?}")),
        }
    }

    fn joined(&mut self, client: usize, want: Want, history: &History) {
        self.count("joined");
        let room = self.members[client].room;
        let mut frames = Vec::new();
        for frame in &history.frames {
            let Some(key) = Key::decode(&frame.payload) else { continue };
            self.record_delivery(None, room, (frame.lineage, frame.n), key);
            frames.push(((frame.lineage, frame.n), key));
        }
        if !frames.is_sorted_by(|a, b| a.0.0 != b.0.0 || a.0.1 < b.0.1) {
            self.checker.report(format!("reordered: the history of room {room} for member {client}: {frames:x?}"));
        }
        let since = want.position();
        let same = since.is_some_and(|(_, epoch)| epoch == Some(history.lineage));
        let recovered = history.recovered == Some(true);
        if self.checker.rules.strict && since.is_some() && !recovered {
            self.checker.report(format!("false recovered=false: member {client} of room {room}, same epoch: {same}"));
        }
        if recovered && !same {
            self.checker.report(format!("recovered=true across epochs: member {client} of room {room}"));
        }
        if since.is_some() {
            self.count(if recovered { "recovered" } else { "not recovered" });
        }
        let tail: Vec<(u64, Key)> =
            frames.iter().filter(|(place, _)| place.0 == history.lineage).map(|(place, key)| (place.1, *key)).collect();
        let after = match since {
            Some((after, _)) if recovered => after,
            Some(_) | None => tail.first().map_or(history.head, |(n, _)| n - 1),
        };
        if !recovered {
            self.members[client].known.clear();
        }
        let twice =
            frames.iter().find(|(_, key)| !self.members[client].known.insert(*key) && !self.checker.may_repeat(*key));
        if let Some((place, key)) = twice {
            self.checker.report(format!(
                "duplicate: {key:?} at {place:x?} again for member {client} of room {room}, in its join"
            ));
        }
        if tail.last().is_some_and(|(n, _)| *n > history.head) {
            self.checker.report(format!("the head {} of room {room} is behind its history", history.head));
        }
        self.members[client].cursor = Some(Position { lineage: history.lineage, n: history.head });
        let known = BTreeSet::new();
        let head = Segment { epoch: history.lineage, after, seen: tail, known, open: true };
        self.members[client].segment = Some(head);
        if self.members[client].rejoins {
            let wait = 1_000 + self.rng.below(20_000);
            self.schedule(wait, Event::Leave(client));
        }
    }

    /// Delivers a frame to the shard's members, and checks its epoch, order and uniqueness.
    pub(super) fn delivered(&mut self, node: usize, shard: u8, frame: &Frame) {
        let (Some(key), Some(room)) = (Key::decode(&frame.payload), self.room(&frame.room)) else { return };
        let place = (frame.lineage, frame.n);
        self.record_delivery(Some(node), room, place, key);
        for client in self.listeners(node, shard, room) {
            let member = &mut self.members[client];
            let (Some(segment), Some(cursor)) = (&mut member.segment, member.cursor) else { continue };
            if segment.epoch != frame.lineage {
                let was = segment.epoch;
                return self.checker.report(format!(
                    "epoch change without a gap notice: member {client} of room {room} in epoch {was:x} received \
                     {key:?} at {place:x?}"
                ));
            }
            if frame.n <= cursor.n {
                return self.checker.report(format!(
                    "reordered or repeated: member {client} of room {room} at {cursor:x?} received {key:?} at \
                     {place:x?}"
                ));
            }
            segment.seen.push((frame.n, key));
            member.cursor = Some(Position { lineage: frame.lineage, n: frame.n });
            if !member.known.insert(key) && !self.checker.may_repeat(key) {
                return self
                    .checker
                    .report(format!("duplicate: {key:?} again for member {client} of room {room}, live"));
            }
            self.count("delivered");
        }
    }

    /// Delivers a gap notice to the shard's members.
    pub(super) fn handle_gap(&mut self, node: usize, shard: u8, room: usize, position: Position) {
        for client in self.listeners(node, shard, room) {
            self.count("gaps");
            // During startup, nodes that discover each other one by one may open a slot twice, so gaps are allowed
            // then.
            if self.checker.rules.strict && self.full {
                self.checker.report(format!(
                    "gap for member {client} of room {room}, although a single fault must cause none: {position:x?}"
                ));
            }
            self.end_segment(client, false);
            let Position { lineage: epoch, n } = position;
            let known = self.members[client].known.clone();
            self.members[client].segment = Some(Segment { epoch, after: n, seen: Vec::new(), known, open: true });
            self.members[client].cursor = Some(position);
        }
    }

    fn listeners(&self, node: usize, shard: u8, room: usize) -> Vec<usize> {
        let is = |member: &Member| {
            member.at == Some(node) && member.shard == shard && member.room == room && member.segment.is_some()
        };
        (0..self.members.len()).filter(|client| is(&self.members[*client])).collect()
    }
}
