//! A client that joins its rooms, reconnects after a disconnect, and requests the messages that it missed.
//!
//! Invariants: a room's cursor is the position in the last join reply; a rejoin requests everything after the cursor;
//! rooms are also rejoined periodically on a live connection, which must only advance the cursor.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, interval_at, sleep, sleep_until};

use crate::dice::Dice;
use crate::packet::{Answer, Packet, Refusal, question};
use crate::record::{Place, What};
use crate::stage::{Door, Phase, Stage};
use crate::wire::{Wire, WireError};

/// The timeout of a join.
const ANSWER_PATIENCE: Duration = Duration::from_secs(8);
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
    pub(crate) turn: Duration,
    /// Whether the subscriber leaves when the round's leave signal is given.
    pub(crate) is_guest: bool,
    /// Held until all rooms are joined; see [`Stage::newcomer`].
    pub(crate) newcomer: Option<Rc<()>>,
}

/// A join that has no reply yet.
struct Asked {
    room: usize,
    since: Option<Place>,
    deadline: Instant,
}

struct State {
    me: Subscriber,
    stage: Rc<Stage>,
    cursors: HashMap<usize, Place>,
    /// The rooms to join, each with the earliest time of the next attempt.
    missing: BTreeMap<usize, Instant>,
    /// Rooms that reported a gap. Their next join requests the most recent messages instead of using the cursor.
    broken: Vec<usize>,
    asked: HashMap<u64, Asked>,
    next_question: u64,
    open: Rc<Cell<usize>>,
    /// Whether the last connection attempt succeeded.
    came: bool,
}

/// Receives until the round is over.
pub(crate) async fn run(me: Subscriber, stage: Rc<Stage>) {
    let (mut phase, open) = (stage.phase(), stage.counter());
    let mut state = State {
        me,
        stage,
        cursors: HashMap::new(),
        missing: BTreeMap::new(),
        broken: Vec::new(),
        asked: HashMap::new(),
        next_question: 0,
        open,
        came: false,
    };
    let (farewell, is_guest) = (state.stage.farewell.clone(), state.me.is_guest);
    let (mut attempt, mut failed, mut dice) = (0, 0, Dice::of(&state.me.name));
    loop {
        state.begin();
        let Some(door) = state.stage.door(state.me.home, attempt) else { return };
        let served = tokio::select! {
            served = state.serve(&door) => served,
            _ = phase.wait_for(|phase| *phase == Phase::Over) => return,
            () = farewell.cancelled(), if is_guest => {
                state.open.set(0);
                return state.say(What::Left);
            }
        };
        let Err(error) = served;
        state.say(What::Disconnected { why: error.to_string() });
        attempt += 1;
        failed = if state.came { 0 } else { failed + 1 };
        sleep(state.stage.manner.pause(RETRY, failed, &mut dice)).await;
    }
}

impl State {
    fn say(&self, what: What) {
        self.stage.recorder.add(&self.me.name, what);
    }

    /// Marks all rooms as not joined, before a new connection.
    fn begin(&mut self) {
        self.asked.clear();
        let now = Instant::now();
        self.missing = (0..self.me.rooms.len()).map(|room| (room, now)).collect();
        self.count();
    }

    fn count(&self) {
        self.open.set(self.missing.len() + self.asked.len());
    }

    /// Connects and receives until the connection fails.
    async fn serve(&mut self, door: &Door) -> Result<std::convert::Infallible, WireError> {
        self.came = false;
        let mut wire = Wire::connect(door).await?;
        self.came = true;
        self.say(What::Connected { node: door.name.clone() });
        let (mut refresh, mut turn) = (interval_at(Instant::now() + self.me.turn, self.me.refresh), 0);
        let phase = self.stage.phase();
        loop {
            self.join_due(&mut wire);
            let due = self.missing.values().copied().chain(self.asked.values().map(|asked| asked.deadline)).min();
            let due = due.unwrap_or_else(|| Instant::now() + ANSWER_PATIENCE);
            tokio::select! {
                packet = wire.packet() => self.handle(Packet::read(&packet?)),
                _ = refresh.tick() => {
                    let quiet = self.missing.is_empty() && self.asked.is_empty();
                    if quiet && *phase.borrow() == Phase::Burst {
                        turn += 1;
                        self.join(&mut wire, turn % self.me.rooms.len());
                    }
                }
                () = sleep_until(due) => {}
            }
            self.count();
        }
    }

    fn join_due(&mut self, wire: &mut Wire) {
        let now = Instant::now();
        let late: Vec<u64> = self.asked.iter().filter(|(_, asked)| asked.deadline <= now).map(|(id, _)| *id).collect();
        for id in late {
            if let Some(asked) = self.asked.remove(&id) {
                self.missing.insert(asked.room, now);
            }
        }
        let due: Vec<usize> = self.missing.iter().filter(|(_, at)| **at <= now).map(|(room, _)| *room).collect();
        for room in due {
            self.missing.remove(&room);
            self.join(wire, room);
        }
    }

    fn join(&mut self, wire: &mut Wire, room: usize) {
        let since = if self.broken.contains(&room) { None } else { self.cursors.get(&room).cloned() };
        let name = &self.me.rooms[room];
        let argument = match &since {
            Some(at) => serde_json::json!({ "room": name, "history": { "since": at.offset, "epoch": at.epoch } }),
            None if self.broken.contains(&room) => serde_json::json!({ "room": name, "history": { "last": LAST } }),
            None => serde_json::json!({ "room": name }),
        };
        self.next_question += 1;
        wire.say(&question(self.next_question, "room:join", &argument));
        let deadline = Instant::now() + ANSWER_PATIENCE;
        self.asked.insert(self.next_question, Asked { room, since, deadline });
    }

    fn handle(&mut self, packet: Packet) {
        match packet {
            Packet::Message { room, mid } => self.say(What::Received { room, mid }),
            Packet::Gap { room, at } => {
                let number = self.me.rooms.iter().position(|name| *name == room);
                self.say(What::Gap { room, at });
                if let Some(number) = number {
                    self.broken.push(number);
                    self.missing.insert(number, Instant::now());
                }
            }
            Packet::Ack { id, answer } => {
                if let Some(asked) = self.asked.remove(&id) {
                    self.answered(asked, answer);
                }
            }
            Packet::Other => {}
        }
    }

    fn answered(&mut self, asked: Asked, answer: Result<Answer, Refusal>) {
        let Asked { room, since, .. } = asked;
        match answer {
            Ok(Answer { at: Some(at), recovered, items, .. }) => {
                self.broken.retain(|broken| *broken != room);
                self.cursors.insert(room, at.clone());
                if self.cursors.len() == self.me.rooms.len() {
                    self.me.newcomer = None;
                }
                // Ignore messages of earlier rounds: the clients that were members then are gone.
                let items = items.into_iter().filter(|item| item.mid.starts_with(&self.stage.prefix)).collect();
                self.say(What::Joined { room: self.me.rooms[room].clone(), at, since, recovered, items });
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
