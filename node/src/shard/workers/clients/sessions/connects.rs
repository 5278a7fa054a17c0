//! The CONNECTs that may become sessions, until their worker has replied.
//!
//! A node looks for a session before the worker's middleware has seen the client. Each lookup opens up to two slots,
//! which then store their offsets, so a connection that is refused again and again gets only a few.

use bytestring::ByteString;

use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    policy::credentials::Credentials,
    shard::socket_ref::SocketRef,
};

/// The most CONNECTs of one connection that may request an unknown session and then be refused by the worker.
const REFUSED_MAX: u8 = 16;

struct Connect {
    /// The reserved id.
    socket: ByteString,
    credentials: Credentials,
    /// The client requested a session that does not exist.
    is_unknown: bool,
    /// The middleware has already accepted the client, for a session that then could not be recovered.
    is_verified: bool,
}

#[derive(Default)]
struct Connection {
    connects: Vec<Connect>,
    refused: u8,
}

/// The undecided CONNECTs of one shard.
#[derive(Default)]
pub(crate) struct Connects(OwnMap<ConnKey, Connection>);

impl Connects {
    pub(crate) fn insert(&mut self, socket: &SocketRef, credentials: Credentials) {
        let connect = Connect { socket: socket.socket.clone(), credentials, is_unknown: false, is_verified: false };
        self.0.entry(socket.key).or_default().connects.push(connect);
    }

    /// Whether the node still looks for the sessions that this connection requests.
    pub(crate) fn may_look_up(&self, key: ConnKey) -> bool {
        self.0.get(&key).is_none_or(|connection| connection.refused < REFUSED_MAX)
    }

    pub(crate) fn note_unknown(&mut self, socket: &SocketRef) {
        let connects = self.0.get_mut(&socket.key).into_iter().flat_map(|connection| &mut connection.connects);
        connects.filter(|connect| connect.socket == socket.socket).for_each(|connect| connect.is_unknown = true);
    }

    pub(crate) fn note_verified(&mut self, socket: &SocketRef) {
        let connects = self.0.get_mut(&socket.key).into_iter().flat_map(|connection| &mut connection.connects);
        connects.filter(|connect| connect.socket == socket.socket).for_each(|connect| connect.is_verified = true);
    }

    pub(crate) fn has_verified(&self, key: ConnKey) -> bool {
        self.0.get(&key).is_some_and(|connection| connection.connects.iter().any(|connect| connect.is_verified))
    }

    /// Removes a CONNECT that the worker has admitted, and returns its credentials.
    pub(crate) fn admit(&mut self, socket: &SocketRef) -> Option<Credentials> {
        self.remove(socket, false)
    }

    pub(crate) fn refuse(&mut self, socket: &SocketRef) {
        self.remove(socket, true);
    }

    pub(crate) fn remove_connection(&mut self, key: ConnKey) {
        self.0.remove(&key);
    }

    fn remove(&mut self, socket: &SocketRef, is_refused: bool) -> Option<Credentials> {
        let Connection { connects, refused } = self.0.get_mut(&socket.key)?;
        let connect = connects.swap_remove(connects.iter().position(|connect| connect.socket == socket.socket)?);
        *refused = refused.saturating_add(u8::from(is_refused && connect.is_unknown));
        if connects.is_empty() && *refused == 0 {
            self.remove_connection(socket.key);
        }
        Some(connect.credentials)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::socket_ref::Requester;

    #[test]
    fn only_refused_requests_for_unknown_sessions_end_the_lookups() {
        let socket = Requester::Program.socket_ref();
        for (is_unknown, is_refused) in [(false, true), (true, false), (true, true)] {
            let mut connects = Connects::default();
            for _ in 0..REFUSED_MAX {
                assert!(connects.may_look_up(socket.key));
                connects.insert(&socket, Credentials::default());
                if is_unknown {
                    connects.note_unknown(&socket);
                }
                assert!(connects.remove(&socket, is_refused).is_some());
            }
            assert_eq!(connects.may_look_up(socket.key), !(is_unknown && is_refused));
            assert_eq!(connects.0.is_empty(), !(is_unknown && is_refused));
        }
    }
}
