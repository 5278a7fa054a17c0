//! A worker whose application admits every client to all rooms, broadcasts, and records who is online.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::{
    frames::{self, Fields, Frame},
    ledger::{Ledger, ROOMS, Source},
    network::Network,
    plan::{Features, Ms, NODES, Rng},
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

enum Connection {
    Trial,
    Open,
    Socket { id: String, claim: u64 },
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
    pub(super) fn new(number: usize, features: Features, mut rng: Rng, now: Ms) -> Worker {
        let (paused_until, stop_at, flushed_at, links, keys, connections, ending, reports) = Default::default();
        let (id, life) = (format!("{:08x}", rng.next() >> 32), Life::Serving);
        let dial_at = [(); NODES].map(|()| now + rng.within(0..60));
        Worker {
            number,
            paused_until,
            stop_at,
            flushed_at,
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

    pub(super) fn emit(&mut self, room: &'static str, ledger: &mut Ledger) {
        if self.paused_until <= ledger.now && self.flushed_at > 0 && !matches!(self.life, Life::Flushing(_)) {
            let event = ledger.send(Source::Worker(self.number), room);
            if self.features.history && room == ROOMS[2] {
                self.links.publish(room, event);
            } else {
                self.links.broadcast(room, event);
            }
        }
    }

    /// Ends the link to a node, and opens the next one at the time `until`.
    pub(super) fn reset(&mut self, node: usize, until: Ms, ledger: &mut Ledger) {
        self.dial_at[node] = self.dial_at[node].max(until);
        let Some(link) = self.links.to_node(node) else { return };
        ledger.note(format!("worker {} loses its link to node {node}", self.number));
        self.links.reset(link, &mut self.rng);
        for conn in Vec::from_iter(self.connections.keys().copied().filter(|conn| conn.0 == link)) {
            self.close(conn, ledger.now);
        }
        self.keys.release(|conn| conn.0 == link && !self.ending.contains_key(conn), &mut self.links);
    }

    pub(super) fn step(&mut self, network: &Network, ledger: &mut Ledger) {
        let now = ledger.now;
        if now < self.paused_until {
            return;
        }
        let input = Vec::from_iter(self.links.ids().into_iter().map(|link| (link, self.links.exchange(link, now))));
        if input.iter().filter(|(link, frames)| frames.is_some() && network.is_running(link.0, now)).count() == NODES {
            self.flushed_at = now;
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
        let Features { recover, resume, presence, .. } = self.features;
        let hello = json!({
            "id": self.id, "window": 1 << 20, "revision": REVISION, "resume": resume, "recover": recover,
            "recovery_ms": if recover { 120_000 } else { 0 }, "profile": {"handlers": true, "presence": presence},
        });
        self.links.open(link, network.node(link.0).unwrap(), hello);
        if matches!(self.life, Life::Serving) {
            self.links.send(link, &Frame::new(frames::READY));
        } else {
            self.links.send(link, &Frame::new(frames::STOP).u32(CLOSING_WINDOW));
            self.life = Life::Stopping;
        }
    }

    fn handle_timeouts(&mut self, now: Ms) {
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
            // A client sends no other packet than its DISCONNECT.
            frames::CLOSED | frames::DATA => self.close((link, fields.u64()), ledger.now),
            frames::RELEASE => {
                let conn = (link, fields.u64());
                if self.connections.remove(&conn).is_some() {
                    self.ending.insert(conn, (ledger.now + self.rng.within(0..HANDLER_TIME), true));
                }
            }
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
                (request, _) => self.links.confirm(request),
            },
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
        let claim = restored.map_or(0, |(claim, _, state)| if is_resumed { state.parse().unwrap() } else { claim });
        let auth: Value = serde_json::from_str(&fields.str()[1..]).unwrap();
        let (user, mut reply) = (auth["user"].as_str().unwrap(), json!({"sid": id}));
        ledger.note(format!("worker {} admits {user} of node {}, resumed: {is_resumed}", self.number, link.0));
        if self.features.recover {
            reply["pid"] = URL_SAFE_NO_PAD.encode([(); 2].map(|()| self.rng.next().to_le_bytes()).concat()).into();
        }
        self.evict(&id, u64::MAX, ledger.now);
        let flags = if self.features.recover { SESSION } else { 0 };
        self.links.send(link, &frame(frames::ADMIT).u8(flags).list(&ROOMS[1..]).packet(&format!("0{reply}")));
        if self.features.presence {
            self.links.send(link, &frame(frames::IDENTIFY).str(user).str(""));
        }
        self.links.send(link, &frame(frames::SAVE).str(&claim.to_string()));
        if is_resumed {
            self.links.send(link, &frame(frames::RESUMED));
        }
        self.connections.insert(conn, Connection::Socket { id, claim });
    }

    fn evict(&mut self, socket: &str, newer: u64, now: Ms) {
        let is_outdated =
            |it: &Connection| matches!(it, Connection::Socket { id, claim } if id == socket && *claim < newer);
        if let Some((&conn, _)) = self.connections.iter().find(|(_, connection)| is_outdated(connection)) {
            self.links.send(conn.0, &Frame::new(frames::CLOSE).u64(conn.1));
            self.close(conn, now);
        }
    }

    fn close(&mut self, conn: Conn, now: Ms) {
        if let Some(Connection::Socket { id, claim }) = self.connections.remove(&conn) {
            if self.features.recover {
                let park = Frame::new(frames::PARK).str("/").str(&id).u64(claim).u64(0).u32(0);
                self.links.send_numbered(park.str(&claim.to_string()));
            }
            self.ending.insert(conn, (now + self.rng.within(0..HANDLER_TIME), false));
        } else if !self.ending.contains_key(&conn) {
            self.keys.release(|other| *other == conn, &mut self.links);
        }
    }
}
