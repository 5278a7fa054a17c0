//! A worker that admits every client, runs the chat, and records who is online.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::{
    faults::Process,
    frames::{self, Fields, Frame},
    ledger::Ledger,
    network::Network,
    plan::{Features, Layout, Ms, NODES, Rng},
    rooms,
    worker_chat::{Chat, Socket},
    worker_keys::{Conn, Keys},
    worker_link::{LinkId, Links},
};
use crate::worker::REVISION;

const CLOSING_WINDOW: u32 = 200;
/// The longest time of a `disconnect` handler.
const HANDLER_TIME: Ms = 150;
const REPEAT_INTERVAL: Ms = 1_000;
/// The numbers of requests that are no publishes.
const LAST_SYNC: u32 = 1 << 30;
const FIRST_REPORT: u32 = LAST_SYNC + 1;
const SESSION: u8 = 2;
const DISCONNECT: &str = "1";

enum Connection {
    Trial,
    Open,
    Socket(Socket),
}

enum Life {
    Serving,
    Stopping,
    /// It has no connection left, and these nodes have confirmed its operations.
    Flushing(BTreeSet<usize>),
}

pub(super) struct Worker {
    pub(super) number: usize,
    pub(super) paused_until: Ms,
    pub(super) stop_at: Option<Ms>,
    /// Every node has read what the worker sent before this time.
    pub(super) flushed_at: Ms,
    /// Its position at that time.
    flushed: usize,
    /// The number of its machine.
    pub(super) place: usize,
    /// When it gives up the operations that it has kept.
    pub(super) drop_backlog_at: Option<Ms>,
    chat: Chat,
    /// The connections that it releases once their handlers have finished.
    releasing: BTreeSet<Conn>,
    id: String,
    features: Features,
    rng: Rng,
    life: Life,
    links: Links,
    dial_at: [Ms; NODES],
    keys: Keys,
    connections: BTreeMap<Conn, Connection>,
    /// When the `disconnect` handlers of each connection end, and whether its node waits for that.
    ending: BTreeMap<Conn, (Ms, bool)>,
    /// Each `HANDLED`, with the time of its next repeat, until a node accepts it.
    reports: Vec<Option<(Ms, Frame)>>,
}

impl Worker {
    pub(super) fn new(number: usize, place: usize, features: Features, mut rng: Rng, now: Ms) -> Worker {
        let (paused_until, stop_at, flushed_at, links, keys, connections, ending, reports) = Default::default();
        let (id, life) = (format!("{:08x}", rng.next() >> 32), Life::Serving);
        let dial_at = [(); NODES].map(|()| now + rng.within(0..60));
        Worker {
            number,
            paused_until,
            stop_at,
            flushed_at,
            flushed: 0,
            place,
            drop_backlog_at: None,
            chat: Chat::new(number, features),
            releasing: BTreeSet::new(),
            id,
            features,
            rng,
            life,
            links,
            dial_at,
            keys,
            connections,
            ending,
            reports,
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys.granted()
    }

    pub(super) fn has_exited(&self) -> bool {
        matches!(&self.life, Life::Flushing(nodes) if nodes.len() == NODES) && self.is_idle()
    }

    fn is_idle(&self) -> bool {
        self.connections.is_empty() && self.ending.is_empty() && self.links.is_confirmed()
    }

    pub(super) fn emit(&mut self, room: &str, ledger: &mut Ledger) {
        if self.paused_until <= ledger.now && self.flushed_at > 0 && !matches!(self.life, Life::Flushing(_)) {
            self.chat.broadcast(room, &mut self.links, ledger);
        }
    }

    /// Holds back the traffic with a node.
    pub(super) fn stall(&mut self, node: usize, until: Ms) {
        self.links.stall(node, until);
        self.dial_at[node] = self.dial_at[node].max(until);
    }

    /// Ends the link to a node, and opens the next one at the time `until`.
    pub(super) fn reset(&mut self, node: usize, until: Ms, ledger: &mut Ledger) {
        self.dial_at[node] = self.dial_at[node].max(until);
        let Some(link) = self.links.to_node(node) else { return };
        ledger.note(format!("worker {} loses its link to node {node}", self.number));
        self.links.reset(link, &mut self.rng, ledger.now);
        for conn in Vec::from_iter(self.connections.keys().copied().filter(|conn| conn.0 == link)) {
            self.close(conn, ledger.now);
        }
        self.links.follow_emits();
        if self.links.ids().iter().all(|other| other.0 == self.place) {
            ledger.note_worker_absence(self.number, self.flushed_at);
        }
        self.keys.release(|conn| conn.0 == link && !self.ending.contains_key(conn), &mut self.links);
    }

    pub(super) fn step(&mut self, network: &Network, ledger: &mut Ledger) {
        let now = ledger.now;
        if now < self.paused_until {
            return;
        }
        let input = Vec::from_iter(self.links.ids().into_iter().map(|link| (link, self.links.exchange(link, now))));
        let is_read = |node| network.is_running(node, now) && !self.links.is_stalled(node, now);
        if input.iter().filter(|(link, frames)| frames.is_some() && is_read(link.0)).count() == NODES {
            (self.flushed_at, self.flushed) = (now, self.links.position());
        }
        if self.drop_backlog_at.take_if(|at| *at <= now).is_some() {
            ledger.note(format!("worker {} drops its backlog", self.number));
            ledger.note_worker_absence(self.number, self.flushed_at);
            let rooms = self.links.drop_backlog(self.flushed);
            // What a healthy worker drops for an absent node concerns only the clients of that node.
            if ledger.faults.has(Process::Worker(self.number)) {
                rooms.for_each(|room| ledger.faults.note_loss(room));
            }
        }
        for (link, frames) in input {
            match frames {
                Some(frames) => frames.into_iter().for_each(|(kind, fields)| self.receive(link, kind, fields, ledger)),
                None => self.reset(link.0, now + 100, ledger),
            }
        }
        for node in 0..NODES {
            if self.dial_at[node] <= now && self.links.to_node(node).is_none() && network.is_running(node, now) {
                self.dial((node, now), network);
            }
        }
        self.links.review_submitter(&mut self.rng, now);
        self.handle_timeouts(now);
    }

    fn dial(&mut self, link: LinkId, network: &Network) {
        let Features { recover, resume, presence, layout, route_by, .. } = self.features;
        let mut hello = json!({
            "id": self.id, "window": 1 << 20, "revision": REVISION, "resume": resume, "recover": recover,
            "recovery_ms": if recover { 120_000 } else { 0 }, "profile": {"handlers": true, "presence": presence},
        });
        let node = network.node(link.0).unwrap();
        if layout != Layout::Separate && link.0 == self.place {
            node.context.application.add_worker(&self.id);
        } else if layout == Layout::Start && !route_by {
            hello["profile"]["clients"] = false.into();
        }
        self.links.open(link, node, hello);
        if matches!(self.life, Life::Serving) {
            self.links.send(link, &Frame::new(frames::READY));
        } else {
            self.links.send(link, &Frame::new(frames::STOP).u32(CLOSING_WINDOW));
            self.life = Life::Stopping;
        }
    }

    fn handle_timeouts(&mut self, now: Ms) {
        for conn in self.releasing.extract_if(.., |conn| !self.chat.is_handling(*conn)) {
            if self.connections.remove(&conn).is_some() {
                self.ending.insert(conn, (now + self.rng.within(0..HANDLER_TIME), true));
            }
        }
        for (conn, (_, is_released)) in self.ending.extract_if(.., |_, (at, _)| *at <= now) {
            if is_released {
                self.links.send(conn.0, &Frame::new(frames::RELEASED).u64(conn.1).u8(0));
            }
            self.keys.release(|other| *other == conn, &mut self.links);
        }
        for (at, frame) in self.reports.iter_mut().flatten().filter(|(at, _)| *at <= now) {
            self.links.send_to_all(frame);
            *at = now + REPEAT_INTERVAL;
        }
        if matches!(self.life, Life::Serving) && self.stop_at.is_some_and(|at| at <= now) {
            self.links.send_to_all(&Frame::new(frames::STOP).u32(CLOSING_WINDOW));
            self.life = Life::Stopping;
        } else if matches!(self.life, Life::Stopping) && self.is_idle() {
            self.links.send_to_all(&Frame::new(frames::SYNC).u32(LAST_SYNC));
            self.life = Life::Flushing(BTreeSet::new());
        }
    }

    fn receive(&mut self, link: LinkId, kind: u8, mut fields: Fields, ledger: &mut Ledger) {
        match kind {
            frames::CLAIM | frames::GRANT | frames::VACATE | frames::LOCATE => {
                self.keys.receive(link, kind, fields, &mut self.links);
            }
            frames::OPEN => {
                let (conn, is_trial) = (fields.u64(), fields.str().contains("trial"));
                self.connections.insert((link, conn), if is_trial { Connection::Trial } else { Connection::Open });
                self.links.send(link, &Frame::new(frames::ACCEPT).u64(conn).str("{}"));
            }
            frames::ENTER | frames::RESTORE => self.admit((link, fields.u64()), kind, fields, ledger),
            frames::CLOSED => self.close((link, fields.u64()), ledger.now),
            frames::DATA => {
                let (conn, packet) = ((link, fields.u64()), fields.str());
                if packet == DISCONNECT {
                    self.close(conn, ledger.now);
                } else if let Some(Connection::Socket(socket)) = self.connections.get_mut(&conn) {
                    self.chat.handle(conn, socket, &packet, &mut self.links, ledger);
                }
            }
            frames::RELEASE => _ = self.releasing.insert((link, fields.u64())),
            frames::EVICT => {
                let (request, _, socket, claim) = (fields.u32(), fields.str(), fields.str(), fields.u64());
                self.evict(&socket, claim, ledger.now);
                self.links.send(link, &Frame::new(frames::EVICTED).u32(request));
            }
            frames::STATUS => {
                let (event, user, is_online) = (fields.u64(), fields.str(), fields.flag());
                ledger.note(format!("worker {}: {user} is online: {is_online}, from node {}", self.number, link.0));
                let request = FIRST_REPORT + u32::try_from(self.reports.len()).unwrap();
                let report = Frame::new(frames::HANDLED).u32(request).u64(event).str(&user).u8(1);
                self.links.send(link, &report);
                self.reports.push(Some((ledger.now + REPEAT_INTERVAL, report)));
                ledger.online.remove(&user);
                ledger.online.extend(is_online.then_some(user));
            }
            frames::REPLY => match (fields.u32(), &mut self.life) {
                (LAST_SYNC, Life::Flushing(nodes)) => _ = nodes.insert(link.0),
                (request @ FIRST_REPORT.., _) => {
                    self.reports[(request - FIRST_REPORT) as usize].take_if(|_| fields.str().contains("true"));
                }
                (request, _) => {
                    self.links.confirm(request);
                    self.chat.handle_reply(request, &mut self.links, ledger);
                }
            },
            frames::CAUSE => ledger.note(format!("node {} closes {}: {}", link.0, fields.u64(), fields.str())),
            frames::ERROR => ledger.note(format!("worker {} gets an error: {}", self.number, fields.str())),
            _ => {}
        }
    }

    fn admit(&mut self, conn @ (link, number): Conn, kind: u8, mut fields: Fields, ledger: &mut Ledger) {
        let frame = |kind| Frame::new(kind).u64(number).str("/");
        match self.connections.get(&conn) {
            Some(Connection::Trial) => return self.links.send(link, &frame(frames::TRIED).u8(1)),
            Some(_) => {}
            None => return,
        }
        let (_, id) = (fields.str(), fields.str());
        let restored = (kind == frames::RESTORE).then(|| (fields.u64(), fields.list(), fields.str()));
        let is_resumed = matches!(restored, Some((0, ..)));
        let claim =
            restored.as_ref().map_or(0, |(claim, _, state)| if is_resumed { state.parse().unwrap() } else { *claim });
        let auth: Value = serde_json::from_str(&fields.str()[1..]).unwrap();
        let (user, mut reply) = (auth["user"].as_str().unwrap(), json!({"sid": id}));
        ledger.note(format!("worker {} admits {user} of node {}, resumed: {is_resumed}", self.number, link.0));
        let client = usize::try_from(auth["number"].as_u64().unwrap()).unwrap();
        ledger.faults.note_use(client, Process::Worker(self.number));
        let rooms = restored.map_or_else(|| rooms::of_client(client, self.features), |(_, rooms, _)| rooms);
        let rooms = Vec::from_iter(rooms.iter().map(String::as_str));
        if self.features.recover {
            reply["pid"] = URL_SAFE_NO_PAD.encode([(); 2].map(|()| self.rng.next().to_le_bytes()).concat()).into();
        }
        self.evict(&id, u64::MAX, ledger.now);
        let flags = if self.features.recover { SESSION } else { 0 };
        self.links.send(link, &frame(frames::ADMIT).u8(flags).list(&rooms).packet(&format!("0{reply}")));
        if self.features.presence {
            self.links.send(link, &frame(frames::IDENTIFY).str(user).str(""));
        }
        self.links.send(link, &frame(frames::SAVE).str(&claim.to_string()));
        if is_resumed {
            self.links.send(link, &frame(frames::RESUMED));
        }
        self.connections.insert(conn, Connection::Socket(Socket::new(id, claim)));
    }

    fn evict(&mut self, socket: &str, newer: u64, now: Ms) {
        let is_outdated = |it: &Connection| matches!(it, Connection::Socket(Socket { id, claim, .. }) if id == socket && *claim < newer);
        if let Some((&conn, _)) = self.connections.iter().find(|(_, connection)| is_outdated(connection)) {
            self.links.send(conn.0, &Frame::new(frames::CLOSE).u64(conn.1));
            self.close(conn, now);
        }
    }

    fn close(&mut self, conn: Conn, now: Ms) {
        self.chat.abandon(conn);
        if let Some(Connection::Socket(socket)) = self.connections.remove(&conn) {
            if self.features.recover {
                socket.park(conn, &mut self.links);
            }
            self.ending.insert(conn, (now + self.rng.within(0..HANDLER_TIME), false));
        } else if !self.ending.contains_key(&conn) {
            self.keys.release(|other| *other == conn, &mut self.links);
        }
    }
}
