//! A worker that admits every client, runs the chat, and records who is online.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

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
    worker_dialler::Dialler,
    worker_keys::{Conn, Keys},
    worker_link::Links,
    worker_transport::{LinkId, Transport},
};

const CLOSING_WINDOW: u32 = 200;
/// The longest time of a `disconnect` handler.
const HANDLER_TIME: Ms = 150;
const REPEAT_INTERVAL: Ms = 1_000;
/// The numbers of requests that are no publishes.
const LAST_SYNC: u32 = 1 << 30;
const FIRST_REPORT: u32 = LAST_SYNC + 1;
/// The steps within which a carrier has passed on what a stall has left in its queues.
const CARRY_STEPS: usize = 8;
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
    /// When it last ran.
    pub(super) stepped_at: Ms,
    pub(super) stop_at: Option<Ms>,
    pub(super) linger_at: Option<Ms>,
    lingers: bool,
    /// Every node has read what the worker sent before this time.
    pub(super) flushed_at: Ms,
    /// Its position at that time.
    flushed: usize,
    /// The time and the position at each later step, while all links deliver.
    flushing: VecDeque<(Ms, usize)>,
    /// The number of its machine.
    pub(super) place: usize,
    /// When it gives up the operations that it has kept.
    pub(super) drop_backlog_at: Option<Ms>,
    chat: Chat,
    /// The connections that it releases once their handlers have finished, each with whether it leaves for a key.
    releasing: BTreeMap<Conn, bool>,
    /// The sockets that have left for a key. Their node may close them before it reads that.
    departed: BTreeMap<Conn, Socket>,
    pub(super) id: String,
    features: Features,
    rng: Rng,
    life: Life,
    links: Links,
    dialler: Dialler,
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
        let dialler = Dialler::new(place, features, &mut rng, now);
        Worker {
            number,
            paused_until,
            stop_at,
            linger_at: None,
            lingers: false,
            flushed_at,
            stepped_at: now,
            flushed: 0,
            flushing: VecDeque::new(),
            place,
            drop_backlog_at: None,
            chat: Chat::new(number, features),
            releasing: BTreeMap::new(),
            departed: BTreeMap::new(),
            id,
            features,
            rng,
            life,
            links,
            dialler,
            keys,
            connections,
            ending,
            reports,
        }
    }

    pub(super) fn open_keys(&self) -> impl Iterator<Item = &String> {
        self.keys.open()
    }

    /// Whether it holds a key for a connection that it does not have.
    pub(super) fn has_stray_claim(&self) -> bool {
        self.keys.claims().any(|conn| !self.connections.contains_key(conn))
    }

    pub(super) fn has_exited(&self) -> bool {
        matches!(&self.life, Life::Flushing(nodes) if nodes.len() == NODES) && self.is_idle()
    }

    /// Whether it has had a link to every node.
    fn has_started(&self) -> bool {
        self.flushed_at > 0 || !self.flushing.is_empty()
    }

    fn is_idle(&self) -> bool {
        self.connections.is_empty() && self.ending.is_empty() && self.links.is_confirmed()
    }

    pub(super) fn emit(&mut self, room: &str, ledger: &mut Ledger) {
        if self.paused_until <= ledger.now && self.has_started() && !matches!(self.life, Life::Flushing(_)) {
            self.chat.broadcast(room, &mut self.links, ledger);
        }
    }

    /// Holds back the traffic with a node.
    pub(super) fn stall(&mut self, node: usize, until: Ms) {
        self.links.transports.stall(node, until);
        self.dialler.postpone(node, until);
    }

    /// Ends the link to a node, and opens the next one at the time `until`.
    pub(super) fn reset(&mut self, node: usize, until: Ms, ledger: &mut Ledger) {
        self.dialler.postpone(node, until);
        let Some(link) = self.links.transports.to_node(node) else { return };
        ledger.note(format!("worker {} loses its link to node {node}", self.number));
        self.links.transports.reset(link, &mut self.rng, ledger.now);
        for conn in Vec::from_iter(self.connections.keys().copied().filter(|conn| conn.0 == link)) {
            self.close(conn, ledger.now);
        }
        self.links.follow_emits();
        if self.links.transports.ids().iter().all(|other| other.0 == self.place) {
            ledger.note_worker_absence(self.number, self.flushed_at);
        }
        self.keys.release(|conn| conn.0 == link && !self.ending.contains_key(conn), &mut self.links);
        if let Some((node, _)) = self.links.transports.orphan() {
            self.reset(node, ledger.now + 100, ledger);
        }
    }

    pub(super) fn step(&mut self, network: &Network, ledger: &mut Ledger) {
        let now = ledger.now;
        if now < self.paused_until {
            return;
        }
        self.stepped_at = now;
        // An instance starts its application after its node.
        let has_node = network.is_running(self.place, now) && !network.is_draining(self.place);
        if self.features.layout == Layout::Start
            && !has_node
            && self.links.transports.ids().is_empty()
            && !self.has_started()
        {
            return;
        }
        let input = Vec::from_iter(
            self.links.transports.ids().into_iter().map(|link| (link, self.links.transports.exchange(link, now))),
        );
        self.note_flushed(input.iter().filter(|(_, frames)| frames.is_some()).map(|(link, _)| *link), network, now);
        if self.drop_backlog_at.take_if(|at| *at <= now).is_some() {
            ledger.note(format!("worker {} drops its backlog", self.number));
            ledger.note_worker_absence(self.number, self.flushed_at);
            let rooms = self.links.drop_backlog(self.flushed);
            // What a healthy worker drops for an absent node concerns only the clients of that node.
            if ledger.faults.has(Process::Worker(self.number)) {
                rooms.for_each(|room| ledger.faults.note_loss(room, self.number));
            }
        }
        for (link, frames) in input {
            match frames {
                Some(frames) => frames.into_iter().for_each(|(kind, fields)| self.receive(link, kind, fields, ledger)),
                None => self.reset(link.0, now + 100, ledger),
            }
        }
        for node in 0..NODES {
            let Some(socket) = self.dialler.poll(node, &mut self.links.transports, network, now) else { continue };
            if self.features.layout == Layout::Start && node == self.place {
                network.node(node).unwrap().supervise(&self.id);
            }
            self.reset(node, now, ledger);
            self.open((node, now), socket, ledger);
        }
        self.links.review_submitter(&mut self.rng, now);
        self.release(ledger);
        self.handle_timeouts(now);
    }

    /// Advances `flushed_at` if every node reads one of the `open` links.
    fn note_flushed(&mut self, open: impl Iterator<Item = LinkId>, network: &Network, now: Ms) {
        let is_read = |link: &LinkId| {
            if self.links.transports.is_carried(*link) {
                network.passes_streams(self.place, now) && network.passes_streams(link.0, now)
            } else {
                network.is_running(link.0, now) && !self.links.transports.is_stalled(link.0, now)
            }
        };
        if open.filter(is_read).count() < NODES {
            return self.flushing.clear();
        }
        self.flushing.push_back((now, self.links.position()));
        if !self.features.carried || self.flushing.len() > CARRY_STEPS {
            (self.flushed_at, self.flushed) = self.flushing.pop_front().unwrap();
        }
    }

    fn open(&mut self, link: LinkId, transport: Transport, ledger: &mut Ledger) {
        let is_carried = matches!(transport, Transport::Carried(_));
        ledger.note(format!("worker {} links to node {}, carried: {is_carried}", self.number, link.0));
        let Features { recover, resume, .. } = self.features;
        let hello = json!({
            "id": self.id, "window": 1 << 20, "removals": true, "resume": resume, "recover": recover,
            "recovery_ms": if recover { 120_000 } else { 0 }, "profile": self.profile(),
            "interest": is_carried, "keys": self.keys.len(),
        });
        self.links.open(link, transport, hello);
        if matches!(self.life, Life::Serving) {
            self.links.send(link, &Frame::new(frames::READY));
        } else {
            self.links.send(link, &Frame::new(frames::STOP).u32(CLOSING_WINDOW));
            self.life = Life::Stopping;
        }
    }

    fn profile(&self) -> Value {
        json!({"handlers": true, "presence": self.features.presence, "lingers": self.lingers})
    }

    /// Ends the connections that a node has requested, if their handlers have finished.
    fn release(&mut self, ledger: &mut Ledger) {
        for (conn, is_for_key) in self.releasing.extract_if(.., |conn, _| !self.chat.is_handling(*conn)) {
            let Some(connection) = self.connections.remove(&conn) else { continue };
            self.ending.insert(conn, (ledger.now + self.rng.within(0..HANDLER_TIME), true));
            if is_for_key && let Connection::Socket(socket) = connection {
                self.links.send(conn.0, &Frame::new(frames::SAVE).u64(conn.1).str("/").str(&socket.claim.to_string()));
                self.links.send(conn.0, &Frame::new(frames::DEPARTED).u64(conn.1));
                ledger.stays.keep_only(&socket.id, &rooms::of_client(socket.client, self.features), ledger.now);
                self.departed.insert(conn, socket);
            }
        }
    }

    fn handle_timeouts(&mut self, now: Ms) {
        if !self.lingers && self.linger_at.is_some_and(|at| at <= now) {
            self.lingers = true;
            self.links.send_to_all(&Frame::new(frames::PROFILE).str(&self.profile().to_string()));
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
            frames::WELCOME if fields.str().contains(r#""carries":true"#) => self.links.transports.set_home(link),
            frames::DIALLED..=frames::ENDED => self.receive_from_carrier(kind, fields, ledger),
            frames::CLAIM | frames::UNCLAIM | frames::GRANT | frames::VACATE | frames::LOCATE => {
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
            frames::RELEASE | frames::RELEASE_FOR_KEY => {
                self.releasing.insert((link, fields.u64()), kind == frames::RELEASE_FOR_KEY);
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

    fn receive_from_carrier(&mut self, kind: u8, mut fields: Fields, ledger: &mut Ledger) {
        let (number, now) = (fields.u32(), ledger.now);
        if kind == frames::ENDED {
            ledger.note(format!("link {number} of worker {} ends with {}: {}", self.number, fields.u8(), fields.str()));
        }
        match (kind, self.links.transports.with_number(number)) {
            (frames::DIALLED, _) => {
                let node = self.dialler.handle_reply(number, true, now).expect("DIALLED without DIAL");
                self.open((node, now), Transport::Carried(number), ledger);
            }
            (frames::ENDED, None) => _ = self.dialler.handle_reply(number, false, now),
            (frames::ENDED, Some(link)) => self.reset(link.0, now + 100, ledger),
            (frames::SILENCE, Some(link)) => self.links.transports.set_silent_since(link, fields.flag().then_some(now)),
            (frames::FROM_ONE, Some(link)) => {
                fields.enclosed().for_each(|(kind, fields)| self.receive(link, kind, fields, ledger));
            }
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
        // The middleware runs for a restored socket too.
        let restored = restored.into_iter().flat_map(|(_, rooms, _)| rooms);
        let rooms = Vec::from_iter(BTreeSet::from_iter(restored.chain(rooms::of_client(client, self.features))));
        if is_resumed && self.features.games {
            ledger.stays.keep_only(&id, &rooms, ledger.now);
        }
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
        if self.features.recover || self.features.resume {
            self.links.send(link, &frame(frames::SAVE).str(&claim.to_string()));
        }
        if is_resumed {
            self.links.send(link, &frame(frames::RESUMED));
        }
        self.connections.insert(conn, Connection::Socket(Socket::new(id, claim, client)));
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
        if let Some(socket) = self.departed.remove(&conn).filter(|_| self.features.recover) {
            socket.park(conn, &mut self.links);
        }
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
