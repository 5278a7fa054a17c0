//! Watches the tabs of `starling check`, and chooses their workers. Without rules it records all values, for the search
//! for rules. With rules it records only the keys.
//!
//! Invariant: no other command creates a [`Recorder`].

pub(crate) mod traffic;

use std::{collections::HashMap, sync::Arc};

use http::{HeaderMap, Uri};
use indexmap::{IndexMap, IndexSet};
use parking_lot::Mutex;
use protocol::socketio::{self, Step, select};

use self::traffic::{Kind, Message, Party, Traffic};
use super::{
    ConnId,
    link::{Link, LinkId},
    packet::{self, Packet},
    route::{RouteKey, rules::Match},
};
use crate::formats::conn_key::ConnKey;

/// Later connections, lists of keys, and events that await an ack are not recorded.
const CONNECTIONS_MAX: usize = 1_000;
const KEY_LISTS_MAX: usize = 10_000;
const ACKS_MAX: usize = 64;
const ACK_NAME_BYTES_MAX: usize = 256;

/// A connection's shard, and its key there.
pub(crate) type Address = (u8, ConnKey);

/// The keys of one message, and its party. The times in the parties are 0.
pub(crate) type KeyList = (Party, Vec<RouteKey>);

#[derive(Debug)]
pub(crate) struct Recorder {
    has_rules: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    traffic: Traffic,
    keys: IndexSet<KeyList>,
    /// The numbers of the handshakes that have no connection yet.
    accepted: HashMap<ConnId, usize>,
    /// The oldest first.
    open: IndexMap<Address, Connection>,
    uses_one_worker: bool,
    /// A hash of the page at `/`.
    front_page: Option<u64>,
}

#[derive(Debug)]
struct Connection {
    number: usize,
    /// Its worker at its last packet.
    link: LinkId,
    /// The names of its events that await an ack.
    acks: IndexMap<u64, String>,
}

impl State {
    fn add_keys(&mut self, party: Party, keys: impl Iterator<Item = RouteKey>) {
        let keys = Vec::from_iter(keys);
        if !keys.is_empty() && self.keys.len() < KEY_LISTS_MAX {
            self.keys.insert((party, keys));
        }
    }

    fn add_packet(&mut self, party: Party, kind: Kind, name: &str, json: &str) {
        let message = Message { party, at: self.traffic.tick() };
        self.traffic.add_packet(message, kind, name, json);
    }

    fn add_emit(&mut self, party: Party, json: &str) {
        self.add_packet(party, Kind::Emit, &select(json, &[Step::Index(0)]).unwrap_or_default(), json);
    }
}

/// For the check.
impl Recorder {
    pub(super) fn new(has_rules: bool) -> Recorder {
        Recorder { has_rules, state: Mutex::default() }
    }

    /// Returns the traffic so far. The connections that are open now are not recorded any further.
    pub(crate) fn take_traffic(&self) -> Traffic {
        let mut state = self.state.lock();
        state.accepted.clear();
        state.open.clear();
        std::mem::take(&mut state.traffic)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Traffic, &IndexSet<KeyList>) -> T) -> T {
        let state = self.state.lock();
        read(&state.traffic, &state.keys)
    }

    /// Sends all further handshakes and requests to the same worker.
    pub(crate) fn use_one_worker(&self) {
        self.state.lock().uses_one_worker = true;
    }
}

/// For the server.
impl Recorder {
    pub(crate) fn records_values(&self) -> bool {
        !self.has_rules
    }

    /// The worker for everything, after [`Recorder::use_one_worker`].
    pub(crate) fn only_worker(&self, links: &[Arc<Link>]) -> Option<Arc<Link>> {
        let oldest = links.iter().filter(|link| link.takes_new_clients()).min_by_key(|link| link.id().0);
        oldest.filter(|_| self.state.lock().uses_one_worker).cloned()
    }

    /// The worker for a handshake without a key. With rules it differs from that of the newest connection, because two
    /// tabs that start in one process would work with any rules.
    pub(crate) fn worker_for_handshake(&self, links: &[Arc<Link>]) -> Option<Arc<Link>> {
        if !self.has_rules {
            return self.only_worker(links);
        }
        let newest = self.state.lock().open.last()?.1.link;
        links.iter().find(|link| link.takes_new_clients() && link.id() != newest).cloned()
    }

    pub(crate) fn note_handshake(&self, id: ConnId, uri: &Uri, headers: &HeaderMap, matches: &[Match<'_>]) {
        let mut state = self.state.lock();
        if state.traffic.connections() >= CONNECTIONS_MAX {
            return;
        }
        let number = state.traffic.open();
        let message = Message { party: Party::Connection(number), at: state.traffic.tick() };
        state.accepted.insert(id, number);
        state.add_keys(message.party, matches.iter().map(|it| it.key));
        if self.records_values() {
            state.traffic.add_head(message, uri, headers);
        }
    }

    pub(crate) fn note_opened(&self, id: ConnId, address: Address, link: LinkId) {
        let mut state = self.state.lock();
        if let Some(number) = state.accepted.remove(&id) {
            state.open.insert(address, Connection { number, link, acks: IndexMap::new() });
        }
    }

    pub(crate) fn note_closed(&self, address: Address) {
        let mut state = self.state.lock();
        if let Some(connection) = state.open.shift_remove(&address) {
            state.traffic.close(connection.number);
        }
    }

    /// Records a client's packet that goes to the worker `link`.
    pub(crate) fn note_input(&self, address: Address, link: LinkId, packet: &socketio::Packet) {
        let mut state = self.state.lock();
        let Some(connection) = state.open.get_mut(&address) else { return };
        let party = Party::Connection(connection.number);
        connection.link = link;
        if self.has_rules {
            return;
        }
        if let socketio::Packet::Event { id, args, .. } = packet {
            let name = args.event_name().unwrap_or_default();
            if let Some(id) = id.filter(|_| name.len() <= ACK_NAME_BYTES_MAX) {
                if connection.acks.len() >= ACKS_MAX {
                    connection.acks.shift_remove_index(0);
                }
                connection.acks.insert(id, name.to_string());
            }
            state.add_packet(party, Kind::Event, &name, &args.json);
        } else if let socketio::Packet::Connect { nsp, auth } = packet {
            let message = Message { party, at: state.traffic.tick() };
            state.traffic.add_namespace(message, nsp);
            state.traffic.add_packet(message, Kind::Auth, "", auth.as_deref().unwrap_or_default());
        }
    }

    /// Records a worker's packet for one client.
    pub(crate) fn note_output(&self, address: Address, packet: &Packet) {
        let mut state = self.state.lock();
        let Some(connection) = state.open.get_mut(&address).filter(|_| self.records_values()) else { return };
        let party = Party::Connection(connection.number);
        if packet.kind() == packet::Kind::Event {
            state.add_emit(party, packet.json());
        } else if packet.kind() == packet::Kind::Ack
            && let Some(name) = packet.ack_id().and_then(|id| connection.acks.shift_remove(&id))
        {
            state.add_packet(party, Kind::Ack, &name, packet.json());
        }
    }

    /// Records the keys of a packet from or for one client.
    pub(crate) fn note_keys(&self, address: Address, matches: &[Match<'_>]) {
        let mut state = self.state.lock();
        if let Some(number) = state.open.get(&address).map(|connection| connection.number) {
            state.add_keys(Party::Connection(number), matches.iter().map(|it| it.key));
        }
    }

    pub(crate) fn note_broadcast(&self, packet: &Packet, matches: &[Match<'_>]) {
        let mut state = self.state.lock();
        state.add_keys(Party::Broadcast(0), matches.iter().map(|it| it.key));
        if self.records_values() {
            let party = Party::Broadcast(state.traffic.tick());
            state.add_emit(party, packet.json());
        }
    }

    /// Records the keys of a request and its response.
    pub(crate) fn note_request_keys(&self, keys: impl Iterator<Item = RouteKey>) {
        self.state.lock().add_keys(Party::Request(0), keys);
    }

    pub(crate) fn write<T>(&self, write: impl FnOnce(&mut Traffic) -> T) -> T {
        write(&mut self.state.lock().traffic)
    }

    /// Whether the page with this hash is the one at `/`. An application that serves it for a room's URL does not look
    /// at the room.
    pub(crate) fn is_front_page(&self, uri: &Uri, page: u64) -> bool {
        let mut state = self.state.lock();
        if uri.path() == "/" && uri.query().is_none() {
            state.front_page = Some(page);
            return false;
        }
        state.front_page == Some(page)
    }
}
