//! A client that publishes to its rooms, with one message in flight per room, and retries until each has a final reply.
//!
//! Invariants: a message keeps its `id` across retries; a room's next message is sent only after the previous one has a
//! final reply, so sequence numbers give the publisher's order; a lost connection or reply is recorded as unknown, and
//! the message is sent again.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

use crate::connection::{Connection, ConnectionError};
use crate::http;
use crate::packet::{Packet, Refusal, Reply, publish, request};
use crate::record::Event;
use crate::round_state::{Endpoint, Phase, RoundState};

/// The reply timeout. It exceeds the 5 s for which a node waits for a room's owner.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);
/// The delay before a reconnect, and before a refused message is retried.
const RETRY: Duration = Duration::from_millis(100);

/// The parameters of a publisher.
pub(crate) struct Publisher {
    pub(crate) name: String,
    /// The index of the endpoint that is tried first.
    pub(crate) home: usize,
    /// A starting node to which the publisher connects first, as soon as it listens.
    pub(crate) starting: Option<Endpoint>,
    pub(crate) rooms: Vec<String>,
    /// The interval between two messages, provided that some room has none in flight.
    pub(crate) pace: Duration,
}

/// A message that has no final reply yet.
struct Pending {
    mid: String,
    request_id: u64,
    /// When the message is sent again. While a reply is awaited, this is its deadline.
    resend_at: Instant,
    /// Whether a reply is awaited.
    awaiting_reply: bool,
}

struct State {
    config: Publisher,
    round: Rc<RoundState>,
    numbers: Vec<u64>,
    pending: BTreeMap<usize, Pending>,
    next_room: usize,
    next_request_id: u64,
    pending_count: Rc<Cell<usize>>,
    /// Whether the last connection attempt succeeded.
    connected: bool,
}

/// Publishes until the round is over.
pub(crate) async fn run(config: Publisher, round: Rc<RoundState>) {
    let (mut phase, open) = (round.phase(), round.counter());
    let numbers = vec![0; config.rooms.len()];
    let mut state = State {
        config,
        round,
        numbers,
        pending: BTreeMap::new(),
        next_room: 0,
        next_request_id: 0,
        pending_count: open,
        connected: false,
    };
    let (mut attempt, mut failed, mut rng) =
        (0, 0, Rng::with_seed(crc32fast::hash(state.config.name.as_bytes()).into()));
    loop {
        let Some(endpoint) = state.round.endpoint(state.config.home, attempt) else { return };
        let serving = async {
            let Some(starting) = state.config.starting.take() else { return state.serve(&endpoint).await };
            http::until_listening(starting.address).await;
            state.serve(&starting).await
        };
        let served = tokio::select! {
            served = serving => served,
            _ = phase.wait_for(|phase| *phase == Phase::Over) => return,
        };
        let Err(error) = served;
        state.handle_disconnect(&error.to_string());
        attempt += 1;
        failed = if state.connected { 0 } else { failed + 1 };
        sleep(state.round.backoff.reconnect_delay(RETRY, failed, &mut rng)).await;
    }
}

impl Refusal {
    fn has_unknown_outcome(&self) -> bool {
        ["timeout", "internal"].contains(&self.code.as_str())
    }

    /// Whether the publish must be sent again.
    pub(crate) fn allows_retry(&self) -> bool {
        let temporary = ["overloaded", "draining", "rate_limited", "storage_full", "no_quorum"];
        self.has_unknown_outcome() || temporary.contains(&self.code.as_str())
    }

    /// The record of a publish that got this reply.
    pub(crate) fn into_event(self, room: String, mid: String) -> Event {
        if self.has_unknown_outcome() {
            Event::Unknown { room, mid, why: self.code }
        } else {
            Event::Refused { room, mid, code: self.code }
        }
    }
}

impl State {
    fn record(&self, what: Event) {
        self.round.recorder.add(&self.config.name, what);
    }

    fn room(&self, index: usize) -> String {
        self.config.rooms[index].clone()
    }

    /// Connects and publishes until the connection fails.
    async fn serve(&mut self, endpoint: &Endpoint) -> Result<!, ConnectionError> {
        self.connected = false;
        let mut connection = Connection::connect(endpoint).await?;
        self.connected = true;
        self.record(Event::Connected { node: endpoint.name.clone() });
        let now = Instant::now();
        self.pending.values_mut().for_each(|pending| pending.resend_at = now);
        let phase = self.round.phase();
        let mut tick = interval(self.config.pace);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.repeat_due(&mut connection);
            let due =
                self.pending.values().map(|pending| pending.resend_at).min().unwrap_or(now + REPLY_TIMEOUT * 1000);
            tokio::select! {
                packet = connection.receive() => {
                    if let Packet::Ack { id, reply } = Packet::read(&packet?) {
                        self.handle_reply(id, reply);
                    }
                }
                _ = tick.tick() => {
                    if *phase.borrow() == Phase::Burst {
                        self.publish_next(&mut connection);
                    }
                }
                () = sleep_until(due) => {}
            }
        }
    }

    /// Publishes to the next room that has no message in flight.
    fn publish_next(&mut self, connection: &mut Connection) {
        let rooms = self.config.rooms.len();
        let free = (0..rooms).map(|step| (self.next_room + step) % rooms).find(|room| !self.pending.contains_key(room));
        let Some(room) = free else { return };
        self.next_room = room + 1;
        self.numbers[room] += 1;
        let mid =
            format!("{}.{}.{}.{}", self.round.prefix, self.config.name, self.config.rooms[room], self.numbers[room]);
        let pending = Pending { mid, request_id: 0, resend_at: Instant::now(), awaiting_reply: false };
        self.pending.insert(room, pending);
        self.pending_count.set(self.pending.len());
        self.send(connection, room);
    }

    fn repeat_due(&mut self, connection: &mut Connection) {
        let now = Instant::now();
        let due: Vec<usize> =
            self.pending.iter().filter(|(_, pending)| pending.resend_at <= now).map(|(room, _)| *room).collect();
        for room in due {
            if let Some(pending) = self.pending.get(&room).filter(|pending| pending.awaiting_reply) {
                let why = "no reply".to_owned();
                self.record(Event::Unknown { room: self.room(room), mid: pending.mid.clone(), why });
            }
            self.send(connection, room);
        }
    }

    fn send(&mut self, connection: &mut Connection, room: usize) {
        let name = self.room(room);
        self.next_request_id += 1;
        let Some(pending) = self.pending.get_mut(&room) else { return };
        (pending.request_id, pending.awaiting_reply) = (self.next_request_id, true);
        pending.resend_at = Instant::now() + REPLY_TIMEOUT;
        let mid = pending.mid.clone();
        connection.send(&request(self.next_request_id, "room:publish", &publish(&name, &mid)));
        self.record(Event::Publish { room: name, mid });
    }

    fn handle_reply(&mut self, request_id: u64, reply: Result<Reply, Refusal>) {
        let found = self.pending.iter().find(|(_, pending)| pending.request_id == request_id);
        let Some((&room, pending)) = found else { return };
        let (name, mid) = (self.room(room), pending.mid.clone());
        let mut again = None;
        match reply {
            Ok(Reply { at: Some(at), .. }) => self.record(Event::Acked { room: name, mid, at }),
            Ok(_) => self.record(Event::Unknown { room: name, mid, why: "a reply without a position".to_owned() }),
            Err(refusal) => {
                again = refusal.allows_retry().then(|| refusal.retry_ms.map_or(RETRY, Duration::from_millis));
                self.record(refusal.into_event(name, mid));
            }
        }
        if let Some((wait, pending)) = again.zip(self.pending.get_mut(&room)) {
            (pending.awaiting_reply, pending.resend_at) = (false, Instant::now() + wait);
        } else {
            self.pending.remove(&room);
        }
        self.pending_count.set(self.pending.len());
    }

    fn handle_disconnect(&mut self, why: &str) {
        self.record(Event::Disconnected { why: why.to_owned() });
        for (room, pending) in self.pending.iter().filter(|(_, pending)| pending.awaiting_reply) {
            self.record(Event::Unknown { room: self.room(*room), mid: pending.mid.clone(), why: why.to_owned() });
        }
        self.pending.values_mut().for_each(|pending| pending.awaiting_reply = false);
    }
}
