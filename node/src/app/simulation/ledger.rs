//! The events that were sent, those that each session has received, and the trace of a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mesh::Table;

use super::{
    causality::Causality,
    faults::{FEED_TIMEOUT, Faults, Process},
    games::Games,
    plan::{Features, Ms},
    rooms::{self, EVERYONE, HISTORY_ROOM, Stay, Stays},
};

/// The longest time that an event or an ack may take to reach a client that no fault affects.
const DELAY_MAX: Ms = 1_500;
/// The same with games. An event can wait behind two moves, each of which takes seven round trips.
const GAME_DELAY_MAX: Ms = 5_000;
/// The time that a node is given to notice that it has missed events of the HTTP API. It may need its peers' replies.
const NOTICE_TIME: Ms = 3_000;
/// The time within which a worker replaces a stalled QUIC stream to a node with a TCP socket.
const FALLBACK_TIME: Ms = 3_000;
/// A worker that has to link again takes a socket after two dials have timed out.
const DIAL_FALLBACK_TIME: Ms = 7_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Worker(usize),
    /// With the number and the generation of its node.
    Emitter(usize, u64),
    Api,
}

#[derive(Debug)]
struct Event {
    source: Source,
    /// A room or a socket id.
    room: String,
    sent: Ms,
    /// Its sender has crashed or has timed out, so it may have reached no node.
    is_in_doubt: bool,
    /// The nodes that have delivered it, and have not restarted since.
    witnesses: BTreeSet<usize>,
}

impl Event {
    fn must_arrive(&self) -> bool {
        !self.is_in_doubt || !self.witnesses.is_empty()
    }
}

/// The connections of a client between which it has recovered.
struct Session {
    socket: String,
    client: usize,
    /// The node of its last connection, and when that began.
    node: usize,
    connected_at: Ms,
    last_connected: Ms,
    /// The time at which each event arrived.
    received: BTreeMap<usize, Ms>,
}

pub(super) struct Ledger {
    pub(super) now: Ms,
    /// The users that are online according to the workers' handlers.
    pub(super) online: BTreeSet<String>,
    /// The longest time that an event or a connect has taken.
    pub(super) longest_wait: Ms,
    /// The acks that clients have not received although they stayed connected through a fault.
    pub(super) lost_acks: u64,
    pub(super) stays: Stays,
    pub(super) faults: Faults,
    pub(super) games: Games,
    /// The rooms to which the handlers want a backend to publish.
    pub(super) jobs: Vec<String>,
    features: Features,
    /// The placement of the slots while all nodes run.
    table: Arc<Table>,
    /// When each node last ended. Its clients still read its last responses in that step.
    ended_at: BTreeMap<usize, Ms>,
    causality: Causality,
    events: Vec<Event>,
    sessions: Vec<Session>,
    trace: Vec<(Ms, String)>,
}

impl Ledger {
    pub(super) fn new(features: Features, table: Arc<Table>) -> Ledger {
        let (now, online, longest_wait, stays, jobs, events, sessions, trace) = Default::default();
        let faults = Faults::new(features);
        Ledger {
            now,
            online,
            longest_wait,
            lost_acks: 0,
            stays,
            faults,
            games: Games::default(),
            jobs,
            features,
            table,
            ended_at: BTreeMap::new(),
            causality: Causality::default(),
            events,
            sessions,
            trace,
        }
    }

    pub(super) fn delay_max(&self) -> Ms {
        if self.features.games { GAME_DELAY_MAX } else { DELAY_MAX }
    }

    pub(super) fn note(&mut self, line: String) {
        self.trace.push((self.now, line));
    }

    pub(super) fn trace(&self, lines: usize) -> String {
        let last = &self.trace[self.trace.len().saturating_sub(lines)..];
        last.iter().map(|(at, line)| format!("{at:>6} {line}\n")).collect()
    }

    /// Returns the number of a new event.
    pub(super) fn send(&mut self, source: Source, room: &str) -> usize {
        self.note(format!("{source:?} sends {} to {room:?}", self.events.len()));
        let is_broadcast = self.sessions.iter().all(|session| session.socket != room);
        // A worker's number is also its node's number here, because runs that check causal order replace no worker.
        if let Source::Worker(node) | Source::Emitter(node, _) = source
            && self.features.causal
            && is_broadcast
        {
            self.causality.send(self.events.len(), node, !self.features.history);
        }
        let (room, witnesses) = (room.to_owned(), BTreeSet::new());
        self.events.push(Event { source, room, sent: self.now, is_in_doubt: false, witnesses });
        self.events.len() - 1
    }

    /// Fails unless a fault explains why the HTTP API has not confirmed an event.
    pub(super) fn refuse(&mut self, number: usize) -> Result<(), String> {
        self.note(format!("{number} is refused"));
        let event = &mut self.events[number];
        event.is_in_doubt = true;
        let is_concerned = |it: &Session| it.socket == event.room && self.faults.has_any_node();
        if self.faults.concern_slot_of(&event.room, &self.table) || self.sessions.iter().any(is_concerned) {
            return Ok(());
        }
        Err(format!("{number} was refused without a fault of its room: {event:?}"))
    }

    /// Records the crash of a worker, whose output from the time `since` on may have reached no node.
    pub(super) fn note_worker_crash(&mut self, worker: usize, since: Ms) {
        for event in &mut self.events {
            event.is_in_doubt |= event.source == Source::Worker(worker) && event.sent >= since;
        }
    }

    /// Records that a worker has counted as crashed, so that its sockets have gone on without its last events for them.
    pub(super) fn note_worker_absence(&mut self, worker: usize, since: Ms) {
        for event in self.events.iter_mut().filter(|it| it.source == Source::Worker(worker) && it.sent >= since) {
            event.is_in_doubt |= self.sessions.iter().any(|session| session.socket == event.room);
        }
    }

    pub(super) fn note_node_end(&mut self, node: usize) {
        self.ended_at.insert(node, self.now);
        for event in &mut self.events {
            event.witnesses.remove(&node);
            if matches!(event.source, Source::Emitter(at, _) if at == node) {
                event.is_in_doubt = true;
                self.faults.insert(Process::Feed(node), self.now + FEED_TIMEOUT);
            }
        }
    }

    /// Records that a join or leave is complete.
    pub(super) fn complete_change(&mut self, socket: &str, room: &str, called: Ms) {
        self.stays.complete(socket, room, called, self.events.len());
    }

    /// Starts the session of a client that has begun to connect at the time `began`.
    pub(super) fn begin_session(&mut self, client: usize, socket: String, began: Ms) -> usize {
        for room in rooms::of_client(client, self.features).into_iter().chain([EVERYONE.to_owned(), socket.clone()]) {
            self.stays.begin_join(&socket, &room, began);
            self.complete_change(&socket, &room, began);
        }
        self.faults.note_session(client);
        let (node, connected_at, last_connected, received) = Default::default();
        self.sessions.push(Session { socket, client, node, connected_at, last_connected, received });
        self.sessions.len() - 1
    }

    pub(super) fn begin_connection(&mut self, index: usize, node: usize) {
        let session = &mut self.sessions[index];
        (session.node, session.connected_at) = (node, self.now);
        let line = format!("client {} has session {index} as {} at node {node}", session.client, session.socket);
        self.note(line);
    }

    /// The number of sessions that were replaced by new ones. One that has disconnected while a join or leave of its
    /// worker was on the way to its node does not count, because its rooms are in doubt.
    pub(super) fn lost_sessions(&self) -> usize {
        let is_lost = |(index, session): &(usize, &Session)| {
            self.sessions[index + 1..].iter().any(|later| later.client == session.client)
                && !self.stays.of(&session.socket).iter().any(Stay::is_changing)
        };
        self.sessions.iter().enumerate().filter(is_lost).count()
    }

    pub(super) fn socket_of(&self, session: usize) -> &str {
        &self.sessions[session].socket
    }

    pub(super) fn note_connected(&mut self, session: usize) {
        self.sessions[session].last_connected = self.now;
    }

    /// Fails if the event is not for this session, is late or a repeat, or follows a later one of its sender and room.
    pub(super) fn receive(&mut self, index: usize, number: usize) -> Result<(), String> {
        self.note(format!("session {index} gets {number}"));
        let (session, event) = (&self.sessions[index], &self.events[number]);
        self.longest_wait = self.longest_wait.max(self.now - event.sent);
        let may_be_late = self.may_be_late(session, event);
        // The replay has the order of the session's earlier node, which a late event may have reached after a join.
        let may_follow_join = may_be_late || self.faults.concern_past_of(session.client);
        let selects = |stay: &Stay| {
            stay.room == event.room
                && stay.end_event.is_none_or(|end| number < end)
                && (may_follow_join || stay.join_called <= event.sent + self.delay_max())
        };
        let is_late = self.now > event.sent.max(session.connected_at) + self.delay_max();
        // A publish that has timed out can still be committed.
        let is_ordered = !(event.is_in_doubt && event.source == Source::Api);
        let effect = session.received.keys().find(|effect| self.causality.is_cause(number, **effect));
        let problem = match self.received_from(index, number) {
            _ if !self.stays.of(&session.socket).iter().any(selects) => "outside its rooms".to_owned(),
            Some((later, _)) if later == number => "twice".to_owned(),
            Some((later, _)) if is_ordered => format!("after {later}"),
            _ if effect.is_some() => format!("after its effect {effect:?}"),
            _ if is_late && !may_be_late => "late as a bystander".to_owned(),
            Some(_) | None => {
                if self.ended_at.get(&session.node) != Some(&self.now) {
                    self.events[number].witnesses.insert(session.node);
                }
                self.causality.deliver(number, session.node, self.events.len());
                self.sessions[index].received.insert(number, self.now);
                return Ok(());
            }
        };
        Err(format!("session {index} got {number} {problem}: {event:?}"))
    }

    /// Whether a fault may delay all output for a client. A join of a room with a short history waits for its owner.
    pub(super) fn may_delay(&self, client: usize) -> bool {
        self.faults.may_delay(client) || (self.features.short_history && self.faults.has_any_node())
    }

    fn may_be_late(&self, session: &Session, event: &Event) -> bool {
        // A slot waits for its witness only while it opens. Of three nodes, each has a role in every slot.
        let awaits_slot = event.source == Source::Api && self.faults.has_any_node() && !self.had_open_slot(event);
        let falls_back = !self.features.only_udp && !self.features.small_buffer && !self.faults.has_any_node();
        let fallback_time = if self.faults.has_any_worker() { DIAL_FALLBACK_TIME } else { FALLBACK_TIME };
        let awaits_stream = matches!(event.source, Source::Worker(_))
            && self.faults.has_any_streams()
            && (!falls_back || self.now <= event.sent + fallback_time);
        awaits_slot || awaits_stream || self.may_delay(session.client) || self.has_faulty_path(event)
    }

    /// Whether an earlier event of the API had passed through the slot of its room.
    fn had_open_slot(&self, event: &Event) -> bool {
        let mut earlier =
            self.sessions.iter().flat_map(|session| &session.received).filter(|(_, at)| **at <= event.sent);
        earlier.any(|(number, _)| self.events[*number].source == Source::Api && self.events[*number].room == event.room)
    }

    fn has_faulty_path(&self, event: &Event) -> bool {
        match event.source {
            Source::Worker(worker) => self.faults.has(Process::Worker(worker)),
            Source::Emitter(node, _) => self.faults.has(Process::Node(node)) || self.faults.has(Process::Feed(node)),
            Source::Api => self.faults.concern_slot_of(&event.room, &self.table),
        }
    }

    /// Fails if a node has closed a session's connection although no fault concerns its node, its worker or its rooms.
    /// The events of the HTTP API count only if the node has found a gap in a room's stored messages.
    pub(super) fn check_close(&self, index: usize, has_room_gaps: bool) -> Result<(), String> {
        let Session { socket, client, received, .. } = &self.sessions[index];
        let may_be_lost = |number, event: &Event| match event.source {
            Source::Worker(_) => self.faults.has_lost(&event.room),
            Source::Emitter(..) => self.has_faulty_path(event),
            // Workers publish through any node. If that was cut off, the merge gives the room a new epoch.
            Source::Api if event.room == HISTORY_ROOM && self.faults.has_any_node() => has_room_gaps,
            Source::Api if self.faults.may_have_left_doubts(self.now) && !received.contains_key(&number) => {
                has_room_gaps
            }
            Source::Api => has_room_gaps && (self.has_faulty_path(event) || self.features.short_history),
        };
        let is_concerned = |stay: &Stay| {
            (0_usize..).zip(&self.events).any(|(number, it)| it.room == stay.room && may_be_lost(number, it))
        };
        // Its earlier worker may have changed the old socket, or another one to which its earlier node has moved that.
        let may_have_moved = self.features.resume && self.faults.has_any_node() && self.faults.concern_past_of(*client);
        let may_be_refuted = may_have_moved || self.faults.concern_past_worker_of(*client);
        if may_be_refuted || self.faults.concern(*client) || self.stays.of(socket).iter().any(is_concerned) {
            return Ok(());
        }
        Err(format!("session {index} was closed as a bystander"))
    }

    /// Fails if a session has gone on after an event that it lacks, or is `connected` and lacks any of its present rooms.
    pub(super) fn check_complete(&self, connected: &[usize]) -> Result<(), String> {
        for (index, session) in self.sessions.iter().enumerate() {
            for stay in self.stays.of(&session.socket) {
                let is_member = connected.contains(&index) && stay.leave_called.is_none();
                let until = session.last_connected.min(stay.leave_called.unwrap_or(Ms::MAX));
                let events = self.events.iter().enumerate().skip(stay.first_event.unwrap_or(self.events.len()));
                for (number, event) in events.filter(|(_, event)| event.room == stay.room && event.must_arrive()) {
                    let notice = if event.source == Source::Api { NOTICE_TIME } else { 0 };
                    let went_on = || self.received_from(index, number).is_some_and(|(_, at)| at + notice <= until);
                    if !session.received.contains_key(&number) && (is_member || went_on()) {
                        return Err(format!("session {index} lacks {number}: {event:?}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// The first event from `number` on that has its sender and its room and has reached the session, with the time.
    fn received_from(&self, session: usize, number: usize) -> Option<(usize, Ms)> {
        let stream = |number: usize| (self.events[number].source, &self.events[number].room);
        let mut later = self.sessions[session].received.range(number..);
        later.find(|(later, _)| stream(**later) == stream(number)).map(|(later, at)| (*later, *at))
    }
}
