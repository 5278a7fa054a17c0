//! A polling client that chats, reconnects to any node, and requests its session as the stock client does.

use std::{collections::BTreeMap, sync::Arc};

use protocol::sid::Sid;
use serde_json::{Value, json};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{
    games::Input,
    ledger::Ledger,
    network::Network,
    plan::{DOCUMENTS, Features, Ms, NODES, Rng, START},
    player, rooms,
};
use crate::{
    metrics::WorkerGap,
    shard::{
        context::Context,
        message::{HttpMessage, Message},
        transport::poll_reply::PollReply,
    },
    worker::route::RouteKey,
};

const CONNECT_TIMEOUT: Ms = 20_000;
/// The most events without an ack in a run with games.
const PIPELINE_MAX: usize = 3;

struct Transport {
    node: usize,
    context: Arc<Context>,
    sid: Option<Sid>,
    response: oneshot::Receiver<PollReply>,
    is_connected: bool,
    /// When each event that has no ack was sent, by its ack id.
    unacked: BTreeMap<u64, Ms>,
    /// The events with lower ack ids were sent before the end of a fault that concerns the client.
    exempt_acks: u64,
    first_ack: u64,
}

impl Transport {
    fn request(&self, message: impl FnOnce(Sid) -> HttpMessage) {
        if let Some(sid) = self.sid {
            self.context.shards[usize::from(sid.shard())].send(Message::Http(message(sid)));
        }
    }

    fn post(&self, body: String) {
        self.request(|sid| HttpMessage::PostStarted { sid, reply: oneshot::channel().0 });
        self.request(|sid| HttpMessage::Post { sid, body: body.into(), reply: oneshot::channel().0 });
    }

    fn poll(&mut self) {
        let (reply, response) = oneshot::channel();
        self.request(|sid| HttpMessage::Get { sid, reply });
        self.response = response;
    }
}

pub(super) struct Client {
    number: usize,
    route: Option<RouteKey>,
    rng: Rng,
    next_ack: u64,
    /// The topics that it has requested to join.
    topics: Vec<String>,
    /// The game that its session has joined last, if that is certain.
    game: Option<String>,
    /// The payload of its next CONNECT.
    auth: Value,
    session: Option<usize>,
    transport: Option<Transport>,
    /// When the present or the next attempt begins. `None` once the client has left.
    connect_at: Option<Ms>,
}

impl Client {
    pub(super) fn new(number: usize, features: Features, mut rng: Rng) -> Client {
        let route = features.route_by.then(|| RouteKey::of(&(number % DOCUMENTS).to_le_bytes()));
        let (auth, connect_at) =
            (json!({"user": format!("client {number}"), "number": number}), Some(START + rng.within(0..200)));
        Client {
            number,
            route,
            rng,
            next_ack: 0,
            topics: Vec::new(),
            game: None,
            auth,
            session: None,
            transport: None,
            connect_at,
        }
    }

    pub(super) fn user(&self) -> &str {
        self.auth["user"].as_str().unwrap()
    }

    pub(super) fn has_left(&self) -> bool {
        self.connect_at.is_none()
    }

    /// Its session, while it is connected.
    pub(super) fn session(&self) -> Option<usize> {
        self.session.filter(|_| self.transport.as_ref().is_some_and(|transport| transport.is_connected))
    }

    /// Joins or leaves a topic, or sends a message to `room`.
    pub(super) fn chat(&mut self, room: &str, now: Ms) {
        let Some(transport) = self.transport.as_mut().filter(|it| it.is_connected && it.unacked.is_empty()) else {
            return;
        };
        let event = match self.rng.index(4) {
            0 => json!(["message", room]),
            1 if !self.topics.is_empty() => json!(["leave", self.topics.pop()]),
            _ => {
                self.topics.push(rooms::topic(&mut self.rng, now));
                json!(["join", self.topics.last()])
            }
        };
        transport.post(format!("42{}{event}", self.next_ack));
        transport.unacked.insert(self.next_ack, now);
        self.next_ack += 1;
    }

    /// Sends an event for a game, or a message to `room`.
    pub(super) fn play(&mut self, room: &str, ledger: &mut Ledger) {
        if self.number == player::GUESSER {
            self.auth["pid"] = Value::Null;
        }
        let event = player::next_event(self.number, room, &ledger.games, &mut self.rng, ledger.now);
        self.send_for_game(&event, ledger);
    }

    pub(super) fn send_for_game(&mut self, event: &Value, ledger: &mut Ledger) {
        let Some(transport) = self.transport.as_mut().filter(|it| it.is_connected && it.unacked.len() < PIPELINE_MAX)
        else {
            return;
        };
        ledger.note(format!("client {} sends {}{event}", self.number, self.next_ack));
        let names_game = event[0] == "join";
        if names_game {
            self.game = event[1].as_str().map(str::to_owned);
        }
        let input = Input { connection: transport.first_ack, game: self.game.clone(), names_game };
        ledger.games.send(self.number, self.next_ack, input, ledger.now);
        transport.post(format!("42{}{event}", self.next_ack));
        transport.unacked.insert(self.next_ack, ledger.now);
        self.next_ack += 1;
    }

    pub(super) fn awaits_ack(&self) -> bool {
        self.transport.as_ref().is_some_and(|transport| !transport.unacked.is_empty())
    }

    fn handle_close(&mut self, ledger: &mut Ledger) -> Result<(), String> {
        let session = self.session();
        let has_room_gaps = |it: &Transport| it.context.metrics.worker_gap_closes.of(WorkerGap::Room).get() > 0;
        let has_room_gaps = self.transport.as_ref().is_some_and(has_room_gaps);
        self.disconnect(ledger);
        session.map_or(Ok(()), |session| ledger.check_close(session, has_room_gaps))
    }

    pub(super) fn leave(&mut self, ledger: &mut Ledger) {
        self.transport.iter().for_each(|transport| transport.post("41".to_owned()));
        self.connect_at = None;
        self.disconnect(ledger);
    }

    pub(super) fn disconnect(&mut self, ledger: &mut Ledger) {
        let Some(transport) = self.transport.take() else { return };
        ledger.note(format!("{} is disconnected from node {}", self.user(), transport.node));
        self.game.take_if(|_| !transport.unacked.is_empty());
        transport.request(|sid| HttpMessage::GetAborted { sid, lost: true });
        self.connect_at = self.connect_at.map(|_| ledger.now + self.rng.within(0..300));
    }

    pub(super) fn step(&mut self, network: &Network, ledger: &mut Ledger) -> Result<(), String> {
        let Some(began) = self.connect_at.filter(|at| *at <= ledger.now) else { return Ok(()) };
        let Some(transport) = &mut self.transport else {
            let node = self.rng.index(NODES);
            self.transport = network.node(node).filter(|_| !network.is_draining(node)).map(|at| {
                ledger.faults.note_connection(self.number, node);
                let (context, response) = (at.context.clone(), at.accept_client(self.number, self.route));
                Transport {
                    node,
                    context,
                    sid: None,
                    response,
                    is_connected: false,
                    unacked: BTreeMap::new(),
                    exempt_acks: 0,
                    first_ack: self.next_ack,
                }
            });
            return Ok(());
        };
        let delay_max = ledger.delay_max();
        if ledger.faults.concern(self.number) {
            transport.exempt_acks = self.next_ack;
        } else {
            let overdue =
                transport.unacked.extract_if(..transport.exempt_acks, |_, sent| ledger.now > *sent + delay_max);
            ledger.lost_acks += overdue.count() as u64;
        }
        if transport.unacked.values().any(|sent| ledger.now > sent + delay_max) && !ledger.may_delay(self.number) {
            return Err(format!("client {} waits for an ack as a bystander", self.number));
        }
        let may_wait =
            network.node(transport.node).is_some() && (transport.is_connected || ledger.now < began + CONNECT_TIMEOUT);
        match transport.response.try_recv() {
            Ok(response) if response.code.is_none() => {
                for packet in String::from_utf8(response.body().to_vec()).unwrap().split('\u{1e}') {
                    self.receive(packet, began, ledger)?;
                }
                self.transport.iter_mut().for_each(Transport::poll);
            }
            Err(TryRecvError::Empty) if may_wait => {}
            Ok(_) | Err(_) => self.handle_close(ledger)?,
        }
        Ok(())
    }

    fn receive(&mut self, packet: &str, began: Ms, ledger: &mut Ledger) -> Result<(), String> {
        let Some(transport) = &mut self.transport else { return Ok(()) };
        let (kind, body) = packet.split_at(packet.find(['{', '[']).unwrap_or(packet.len()));
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        match kind {
            "0" => {
                transport.sid = transport.context.sid_keys.find(|key| Sid::parse(body["sid"].as_str()?, key).ok());
                transport.post(format!("40{}", self.auth));
            }
            "1" => {
                transport.post("1".to_owned());
                self.handle_close(ledger)?;
            }
            "2" => transport.post("3".to_owned()),
            "6" => {}
            "40" => {
                if body["pid"].is_null() || body["pid"] != self.auth["pid"] {
                    self.game = None;
                    self.session =
                        Some(ledger.begin_session(self.number, body["sid"].as_str().unwrap().to_owned(), began));
                }
                (transport.is_connected, self.auth["pid"]) = (true, body["pid"].clone());
                ledger.longest_wait = ledger.longest_wait.max(ledger.now - began);
                ledger.begin_connection(self.session.unwrap(), transport.node);
            }
            "42" => {
                if body[2].is_string() {
                    self.auth["offset"] = body[2].clone();
                }
                match body[1].as_str() {
                    Some(game) => ledger.games.publish(game),
                    None => ledger.receive(self.session.unwrap(), body[1].as_u64().unwrap().try_into().unwrap())?,
                }
            }
            _ => {
                let sent = kind.strip_prefix("43").and_then(|id| transport.unacked.remove(&id.parse().ok()?));
                let sent = sent.ok_or_else(|| format!("client {} got the unexpected packet {packet}", self.number))?;
                ledger.longest_wait = ledger.longest_wait.max(ledger.now - sent);
                if let Some(game) = body[0].as_str() {
                    ledger.games.publish(game);
                }
            }
        }
        self.session().into_iter().for_each(|session| ledger.note_connected(session));
        Ok(())
    }
}
