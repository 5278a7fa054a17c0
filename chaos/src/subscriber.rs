//! A client that joins its rooms, reconnects after a disconnect, and requests the messages that it missed.
//!
//! Invariants: a room's cursor is the position in the last join reply; a rejoin requests everything after the cursor;
//! rooms are also rejoined periodically on a live connection, which must only advance the cursor.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::{Instant, interval_at, sleep, sleep_until};

use crate::connection::{Connection, ConnectionError};
use crate::packet::{Packet, Refusal, Reply, request};
use crate::record::{Event, Position};
use crate::round_state::{Endpoint, Phase, RoundState};

/// The timeout of a join.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);
/// The delay before a reconnect, and before a refused join is retried.
const RETRY: Duration = Duration::from_millis(150);
/// The number of most recent messages requested after a gap.
const LAST: u32 = 1000;

/// The parameters of a subscriber.
pub(crate) struct Subscriber {
    pub(crate) name: String,
    pub(crate) home: usize,
    pub(crate) rooms: Vec<String>,
    /// The interval at which one of the rooms is rejoined.
    pub(crate) refresh: Duration,
    /// The delay before the first periodic rejoin on a connection.
    pub(crate) first_refresh: Duration,
    /// Whether the subscriber leaves when the round's leave signal is given.
    pub(crate) leaves_early: bool,
    /// Held until all rooms are joined; see [`RoundState::joining_guard`].
    pub(crate) joining: Option<Rc<()>>,
}

/// A join that has no reply yet.
struct PendingJoin {
    room: usize,
    since: Option<Position>,
    deadline: Instant,
}

struct State {
    config: Subscriber,
    round: Rc<RoundState>,
    cursors: HashMap<usize, Position>,
    /// The rooms to join, each with the earliest time of the next attempt.
    missing: BTreeMap<usize, Instant>,
    /// Rooms that reported a gap. Their next join requests the most recent messages instead of using the cursor.
    gapped: Vec<usize>,
    joins: HashMap<u64, PendingJoin>,
    next_request_id: u64,
    pending_count: Rc<Cell<usize>>,
    /// Whether the last connection attempt succeeded.
    connected: bool,
}

/// Receives until the round is over.
pub(crate) async fn run(config: Subscriber, round: Rc<RoundState>) {
    let (mut phase, open) = (round.phase(), round.counter());
    let mut state = State {
        config,
        round,
        cursors: HashMap::new(),
        missing: BTreeMap::new(),
        gapped: Vec::new(),
        joins: HashMap::new(),
        next_request_id: 0,
        pending_count: open,
        connected: false,
    };
    let (leave_signal, leaves_early) = (state.round.leave_signal.clone(), state.config.leaves_early);
    let (mut attempt, mut failed, mut rng) =
        (0, 0, Rng::with_seed(crc32fast::hash(state.config.name.as_bytes()).into()));
    loop {
        state.begin();
        let Some(endpoint) = state.round.endpoint(state.config.home, attempt) else { return };
        let served = tokio::select! {
            served = state.serve(&endpoint) => served,
            _ = phase.wait_for(|phase| *phase == Phase::Over) => return,
            () = leave_signal.cancelled(), if leaves_early => {
                state.pending_count.set(0);
                return state.record(Event::Left);
            }
        };
        let Err(error) = served;
        state.record(Event::Disconnected { why: error.to_string() });
        attempt += 1;
        failed = if state.connected { 0 } else { failed + 1 };
        sleep(state.round.backoff.reconnect_delay(RETRY, failed, &mut rng)).await;
    }
}

impl State {
    fn record(&self, what: Event) {
        self.round.recorder.add(&self.config.name, what);
    }

    /// Marks all rooms as not joined, before a new connection.
    fn begin(&mut self) {
        self.joins.clear();
        let now = Instant::now();
        self.missing = (0..self.config.rooms.len()).map(|room| (room, now)).collect();
        self.count();
    }

    fn count(&self) {
        self.pending_count.set(self.missing.len() + self.joins.len());
    }

    /// Connects and receives until the connection fails.
    async fn serve(&mut self, endpoint: &Endpoint) -> Result<!, ConnectionError> {
        self.connected = false;
        let mut connection = Connection::connect(endpoint).await?;
        self.connected = true;
        self.record(Event::Connected { node: endpoint.name.clone() });
        let (mut refresh, mut turn) = (interval_at(Instant::now() + self.config.first_refresh, self.config.refresh), 0);
        let phase = self.round.phase();
        loop {
            self.join_due(&mut connection);
            let due = self.missing.values().copied().chain(self.joins.values().map(|pending| pending.deadline)).min();
            let due = due.unwrap_or_else(|| Instant::now() + REPLY_TIMEOUT);
            tokio::select! {
                packet = connection.receive() => self.handle(Packet::read(&packet?)),
                _ = refresh.tick() => {
                    let quiet = self.missing.is_empty() && self.joins.is_empty();
                    if quiet && *phase.borrow() == Phase::Burst {
                        turn += 1;
                        self.join(&mut connection, turn % self.config.rooms.len());
                    }
                }
                () = sleep_until(due) => {}
            }
            self.count();
        }
    }

    fn join_due(&mut self, connection: &mut Connection) {
        let now = Instant::now();
        for (_, late) in self.joins.extract_if(|_, pending| pending.deadline <= now) {
            self.missing.insert(late.room, now);
        }
        let due: Vec<usize> = self.missing.iter().filter(|(_, at)| **at <= now).map(|(room, _)| *room).collect();
        for room in due {
            self.missing.remove(&room);
            self.join(connection, room);
        }
    }

    fn join(&mut self, connection: &mut Connection, room: usize) {
        let since = if self.gapped.contains(&room) { None } else { self.cursors.get(&room).cloned() };
        let name = &self.config.rooms[room];
        let argument = match &since {
            Some(at) => serde_json::json!({ "room": name, "history": { "since": at.offset, "epoch": at.epoch } }),
            None if self.gapped.contains(&room) => serde_json::json!({ "room": name, "history": { "last": LAST } }),
            None => serde_json::json!({ "room": name }),
        };
        self.next_request_id += 1;
        connection.send(&request(self.next_request_id, "room:join", &argument));
        let deadline = Instant::now() + REPLY_TIMEOUT;
        self.joins.insert(self.next_request_id, PendingJoin { room, since, deadline });
    }

    fn handle(&mut self, packet: Packet) {
        match packet {
            Packet::Message { room, mid } => self.record(Event::Received { room, mid }),
            Packet::Gap { room, at } => {
                let number = self.config.rooms.iter().position(|name| *name == room);
                self.record(Event::Gap { room, at });
                if let Some(number) = number {
                    self.gapped.push(number);
                    self.missing.insert(number, Instant::now());
                }
            }
            Packet::Ack { id, reply } => {
                if let Some(pending) = self.joins.remove(&id) {
                    self.handle_reply(pending, reply);
                }
            }
            Packet::Other => {}
        }
    }

    fn handle_reply(&mut self, pending: PendingJoin, reply: Result<Reply, Refusal>) {
        let PendingJoin { room, since, .. } = pending;
        match reply {
            Ok(Reply { at: Some(at), recovered, items, .. }) => {
                self.gapped.retain(|broken| *broken != room);
                self.cursors.insert(room, at.clone());
                if self.cursors.len() == self.config.rooms.len() {
                    self.config.joining = None;
                }
                // Ignore messages of earlier rounds: the clients that were members then are gone.
                let items = items.into_iter().filter(|item| item.mid.starts_with(&self.round.prefix)).collect();
                self.record(Event::Joined { room: self.config.rooms[room].clone(), at, since, recovered, items });
            }
            Ok(_) => {
                self.missing.insert(room, Instant::now() + RETRY);
            }
            Err(Refusal { retry_ms, .. }) => {
                let wait = retry_ms.map_or(RETRY, Duration::from_millis);
                self.missing.insert(room, Instant::now() + wait);
            }
        }
    }
}
