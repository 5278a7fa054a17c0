//! What the next worker needs to know about a connection: its handshake, and each socket's CONNECT and state.

use bytes::Bytes;
use bytestring::ByteString;
use protocol::socketio::Packet;
use serde_json::Value;

use super::packed::PackedHandshake;
use crate::shard::socket_ref::SocketRef;

/// The workers' ack ids lie below this. The node uses those above.
const ACK_IDS: u64 = 1 << 30;

/// The saved state of one connection.
pub(crate) struct Saved {
    /// The JSON of `OPEN`.
    handshake: PackedHandshake,
    /// Includes the sockets whose CONNECT has no reply.
    sockets: Vec<SavedSocket>,
}

struct SavedSocket {
    id: ByteString,
    auth: Option<Box<str>>,
    state: Bytes,
    acks: AckIds,
}

impl Saved {
    pub(crate) fn new(handshake: &Value) -> Saved {
        Saved { handshake: PackedHandshake::new(handshake), sockets: Vec::new() }
    }

    /// The JSON of the `OPEN` for the next worker.
    pub(crate) fn handshake(&self, polls: bool, resumed: bool) -> Value {
        let mut handshake = self.handshake.unpack();
        handshake["transport"] = if polls { "polling" } else { "websocket" }.into();
        handshake["resumed"] = resumed.into();
        handshake
    }

    pub(crate) fn insert(&mut self, id: ByteString, auth: Option<&str>) {
        self.sockets.reserve_exact(1);
        self.sockets.push(SavedSocket { id, auth: auth.map(Into::into), state: Bytes::new(), acks: AckIds::default() });
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.sockets.retain(|socket| socket.id != id);
    }

    /// Gives a socket the id of the session that it has recovered.
    pub(crate) fn rename(&mut self, id: &str, to: ByteString) {
        if let Some(socket) = self.socket_mut(id) {
            socket.id = to;
        }
    }

    pub(crate) fn save(&mut self, id: &str, state: Bytes) {
        if let Some(socket) = self.socket_mut(id) {
            socket.state = state;
        }
    }

    /// Drops the states, because the sockets' worker will not keep them up to date.
    pub(crate) fn forget_states(&mut self) {
        for socket in &mut self.sockets {
            socket.state = Bytes::new();
        }
    }

    /// A socket's CONNECT packet and its state, which is empty if there is none.
    pub(crate) fn restore(&mut self, socket: &SocketRef) -> Option<(Packet, Bytes)> {
        self.socket_mut(&socket.socket)?.acks.change_worker();
        self.copy(socket)
    }

    /// As [`Saved::restore`], for a socket that stays with its worker.
    pub(crate) fn copy(&self, socket: &SocketRef) -> Option<(Packet, Bytes)> {
        let SavedSocket { auth, state, .. } = self.sockets.iter().find(|saved| saved.id == socket.socket)?;
        Some((Packet::Connect { nsp: socket.namespace.clone(), auth: auth.as_deref().map(Into::into) }, state.clone()))
    }

    pub(crate) fn acks(&mut self, id: &str) -> Option<&mut AckIds> {
        Some(&mut self.socket_mut(id)?.acks)
    }

    fn socket_mut(&mut self, id: &str) -> Option<&mut SavedSocket> {
        self.sockets.iter_mut().find(|socket| socket.id == id)
    }
}

/// Translates the ack ids of a socket's workers, which each count from their own start, into one rising sequence.
#[derive(Default)]
pub(crate) struct AckIds {
    /// The lowest and the highest id of the present worker.
    used: Option<(u64, u64)>,
    /// The client's id for the lowest. Until a worker has used one, the ids need no translation.
    base: Option<u64>,
}

impl AckIds {
    pub(crate) fn for_client(&mut self, id: u64) -> u64 {
        let (first, last) = self.used.get_or_insert((id, id));
        *last = id.max(*last);
        self.base.get_or_insert(id).wrapping_add(id.wrapping_sub(*first)) % ACK_IDS
    }

    /// Returns `None` for an ack that the present worker did not request.
    pub(crate) fn for_worker(&self, id: u64) -> Option<u64> {
        let ((first, last), base) = self.used.zip(self.base).filter(|_| id < ACK_IDS)?;
        first.checked_add(id.wrapping_sub(base) % ACK_IDS).filter(|id| *id <= last)
    }

    fn change_worker(&mut self) {
        if let Some((_, last)) = self.used {
            (self.base, self.used) = (Some(self.for_client(last) + 1), None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_ack_for_an_earlier_worker_matches_no_id_of_the_present_one() {
        for start in [0, 7, ACK_IDS - 3] {
            let (mut ids, mut earlier) = (AckIds::default(), Vec::new());
            for own in [[start, start + 1], [0, 1], [0, 900], [5, 6]] {
                let sent = own.map(|id| ids.for_client(id));
                assert_eq!(sent.map(|id| ids.for_worker(id)), own.map(Some));
                assert!(earlier.iter().all(|id| ids.for_worker(*id).is_none()), "{start} {own:?}");
                earlier.extend(sent);
                // The worker in between requests no ack.
                ids.change_worker();
                ids.change_worker();
            }
        }
    }
}
