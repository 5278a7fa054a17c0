//! The application of a worker: the handlers of its clients' events, and what it sends to rooms and sockets.

use std::collections::BTreeMap;

use super::{
    frames::{self, Frame},
    ledger::{Ledger, Source},
    plan::{Features, Ms},
    rooms::HISTORY_ROOM,
    worker_keys::Conn,
    worker_link::Links,
};

/// The number of the first `SYNC_CONNECTION`. Those of publishes are lower.
const FIRST_REQUEST: u32 = 1 << 29;

pub(super) struct Socket {
    pub(super) id: String,
    pub(super) claim: u64,
    pub(super) client: usize,
    /// The number of its joins and leaves.
    changes: u32,
    /// The position and the event of each `EMIT`.
    emits: Vec<(u64, usize)>,
}

impl Socket {
    pub(super) fn new(id: String, claim: u64, client: usize) -> Socket {
        Socket { id, claim, client, changes: 0, emits: Vec::new() }
    }

    /// Copies its events to a second node, and sends the last report on its session.
    pub(super) fn park(&self, conn: Conn, links: &mut Links) {
        let (second, mut last) = (links.transports.ids().into_iter().find(|link| link.0 != conn.0.0), 0);
        for &(position, event) in &self.emits {
            if let Some(link) = second {
                links.send(link, &Frame::new(frames::POSITION).u64(position));
                links.send(link, &Frame::new(frames::EMIT).u64(0).str(&self.id).u64(last).event(event));
            }
            last = position;
        }
        let park = Frame::new(frames::PARK).str("/").str(&self.id).u64(self.claim).u64(last).u32(self.changes);
        links.park(park.str(&self.claim.to_string()));
    }
}

/// A handler that awaits a join or a leave.
struct Handler {
    conn: Conn,
    socket: String,
    room: String,
    called: Ms,
    ack: Frame,
}

pub(super) struct Chat {
    worker: usize,
    features: Features,
    next_request: u32,
    handlers: BTreeMap<u32, Handler>,
}

impl Chat {
    pub(super) fn new(worker: usize, features: Features) -> Chat {
        Chat { worker, features, next_request: FIRST_REQUEST, handlers: BTreeMap::new() }
    }

    pub(super) fn is_handling(&self, conn: Conn) -> bool {
        self.handlers.values().any(|handler| handler.conn == conn)
    }

    pub(super) fn abandon(&mut self, conn: Conn) {
        self.handlers.retain(|_, handler| handler.conn != conn);
    }

    pub(super) fn broadcast(&self, room: &str, links: &mut Links, ledger: &mut Ledger) {
        let event = ledger.send(Source::Worker(self.worker), room);
        if room == HISTORY_ROOM {
            links.publish(HISTORY_ROOM, event);
        } else {
            links.broadcast(room, event);
        }
    }

    /// Handles a packet such as `27["join","topic:1"]`.
    pub(super) fn handle(
        &mut self,
        conn: Conn,
        socket: &mut Socket,
        packet: &str,
        links: &mut Links,
        ledger: &mut Ledger,
    ) {
        let (id, body) = packet[1..].split_at(packet.find('[').unwrap() - 1);
        let (name, room): (&str, &str) = serde_json::from_str(body).unwrap();
        ledger.note(format!("worker {} handles {packet} of client {}", self.worker, socket.client));
        if self.features.games {
            ledger.games.handle(self.worker, socket.client, id.parse().unwrap(), !ledger.faults.is_empty());
        }
        let made = (name == "create").then(|| ledger.games.make(self.worker));
        let room = made.as_ref().map_or(room, |(_, game)| game);
        let write = |packet: &str| Frame::new(frames::WRITE).u64(conn.1).u8(0).packet(packet);
        let mut ack = write(&format!("3{id}[]"));
        // A new key leaves the worker in an ack, an event or a broadcast.
        match made.as_ref().map(|(number, _)| number % 3) {
            Some(0) => ack = write(&format!(r#"3{id}["{room}"]"#)),
            Some(1) => links.send(conn.0, &write(&format!(r#"2["made","{room}"]"#))),
            Some(_) => links.announce(&socket.id, &format!(r#"2["made","{room}"]"#)),
            None => {}
        }
        let kind = match name {
            "guess" => return links.send(conn.0, &ack),
            "join" | "create" => {
                ledger.stays.begin_join(&socket.id, room, ledger.now);
                frames::JOIN
            }
            "leave" => {
                ledger.stays.begin_leave(&socket.id, room, ledger.now);
                frames::LEAVE
            }
            _ => {
                self.emit(conn, socket, links, ledger);
                self.broadcast(room, links, ledger);
                return links.send(conn.0, &ack);
            }
        };
        socket.changes += 1;
        links.send(conn.0, &Frame::new(kind).u64(conn.1).str("/").list(&[room]));
        links.send(conn.0, &Frame::new(frames::SYNC_CONNECTION).u32(self.next_request).u64(conn.1));
        let handler = Handler { conn, socket: socket.id.clone(), room: room.to_owned(), called: ledger.now, ack };
        self.handlers.insert(self.next_request, handler);
        self.next_request += 1;
    }

    /// Continues the handler that awaits this reply, if there is one. It has a backend publish to the room at once.
    pub(super) fn handle_reply(&mut self, request: u32, links: &mut Links, ledger: &mut Ledger) {
        if let Some(Handler { conn, socket, room, called, ack }) = self.handlers.remove(&request) {
            ledger.complete_change(&socket, &room, called);
            ledger.jobs.push(room);
            links.send(conn.0, &ack);
        }
    }

    /// `socket.emit`
    fn emit(&self, conn: Conn, socket: &mut Socket, links: &mut Links, ledger: &mut Ledger) {
        let event = ledger.send(Source::Worker(self.worker), &socket.id);
        if self.features.recover || self.features.resume {
            let previous = socket.emits.last().map_or(0, |(position, _)| *position);
            let frame = Frame::new(frames::EMIT).u64(conn.1).str(&socket.id).u64(previous).event(event);
            socket.emits.push((links.emit(conn.0, frame), event));
        } else {
            links.send(conn.0, &Frame::new(frames::WRITE).u64(conn.1).u8(0).event(event));
        }
    }
}
