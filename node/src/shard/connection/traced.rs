//! What the trace keeps for a few of a shard's connections. All others have no state for it.

use std::{rc::Rc, sync::Arc, time::Instant};

use bytestring::ByteString;

use super::{Connection, probe::Probe};
use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    runtime::clock,
    shard::room::Rooms,
    trace::{Cause, ConnectionId, Kind, Note, Viewer, Viewers},
    worker::rooms::unescape,
};

/// The most connections whose packets a shard decodes for live traces. One address can be that of thousands.
const PROBES_MAX: usize = 32;

/// The session that a client has requested.
pub(crate) struct Requested {
    pub(crate) namespace: ByteString,
    pub(crate) socket: String,
    pub(crate) user: Option<String>,
    /// How the client's credentials differ from the session's.
    pub(crate) difference: Option<String>,
}

#[derive(Default)]
pub(crate) struct Traced {
    /// Why connections are closing, where the reason of the close would not show it.
    causes: OwnMap<ConnKey, Cause>,
    /// Why connections are going to reach their connect timeout.
    failed_connects: OwnMap<ConnKey, Cause>,
    /// Why the server disconnected or refused each connection's latest socket. If the client then closes the
    /// connection, the trace reports this as the cause.
    dismissals: OwnMap<ConnKey, Cause>,
    requests: OwnMap<ConnKey, Vec<Requested>>,
    probes: OwnMap<ConnKey, Rc<Probe>>,
    /// The node's viewers at `version`, each with whether it has received the notice about [`PROBES_MAX`].
    viewers: Vec<(Arc<Viewer>, bool)>,
    version: u64,
}

impl Traced {
    /// Keeps the first cause.
    pub(super) fn explain(&mut self, key: ConnKey, cause: Cause) {
        self.causes.entry(key).or_insert(cause);
    }

    pub(crate) fn cause(&self, key: ConnKey) -> Option<&Cause> {
        self.causes.get(&key)
    }

    pub(crate) fn note_failed_connect(&mut self, key: ConnKey, cause: Cause) {
        self.failed_connects.insert(key, cause);
    }

    pub(crate) fn failed_connect(&self, key: ConnKey) -> Option<&Cause> {
        self.failed_connects.get(&key)
    }

    pub(crate) fn set_dismissal(&mut self, key: ConnKey, cause: Option<Cause>) {
        match cause {
            Some(cause) => self.dismissals.insert(key, cause),
            None => self.dismissals.remove(&key),
        };
    }

    pub(crate) fn dismissal(&self, key: ConnKey) -> Option<&Cause> {
        self.dismissals.get(&key)
    }

    /// Adds a connection to the viewers of a room that it is in.
    pub(crate) fn note_member(&self, connection: &Connection, room: &str) {
        for (viewer, _) in self.viewers.iter().filter(|(viewer, _)| viewer.room() == Some(room)) {
            viewer.add_member(ConnectionId::of(&connection.sid));
        }
    }

    /// As [`Traced::note_member`], for all rooms of a connection.
    pub(super) fn note_rooms(&self, connection: &Connection, rooms: &Rooms) {
        if self.viewers.iter().any(|(viewer, _)| viewer.room().is_some()) {
            for room in connection.sockets.iter().flat_map(|socket| &socket.rooms).filter_map(|id| rooms.get(*id)) {
                self.note_member(connection, unescape(room.key.room()));
            }
        }
    }

    pub(crate) fn forget_member(&self, connection: &Connection) {
        self.viewers.iter().for_each(|(viewer, _)| viewer.remove_member(ConnectionId::of(&connection.sid)));
    }

    pub(super) fn note_request(&mut self, key: ConnKey, request: Requested) {
        self.take_request(key, &request.namespace);
        self.requests.entry(key).or_default().push(request);
    }

    pub(super) fn take_request(&mut self, key: ConnKey, namespace: &str) -> Option<Requested> {
        let requests = self.requests.get_mut(&key)?;
        let request = requests.extract_if(.., |request| request.namespace == namespace).next();
        if requests.is_empty() {
            self.requests.remove(&key);
        }
        request
    }

    #[inline]
    pub(crate) fn probe(&self, key: ConnKey) -> Option<&Rc<Probe>> {
        self.probes.get(&key)
    }

    pub(super) fn remove(&mut self, key: ConnKey) {
        self.causes.remove(&key);
        self.failed_connects.remove(&key);
        self.dismissals.remove(&key);
        self.requests.remove(&key);
        self.probes.remove(&key);
    }

    /// Returns whether the viewers have changed. Every connection must then be passed to [`Traced::review`].
    #[inline]
    pub(super) fn refresh(&mut self, viewers: &Viewers, now: impl FnOnce() -> Instant) -> bool {
        if !self.viewers.is_empty() {
            viewers.expire(now());
        }
        let version = viewers.version();
        let has_changed = std::mem::replace(&mut self.version, version) != version;
        if has_changed {
            self.viewers = viewers.all().into_iter().map(|viewer| (viewer, false)).collect();
        }
        has_changed
    }

    /// Gives a connection a probe for the viewers that follow it, or removes its probe.
    pub(super) fn review(&mut self, key: ConnKey, connection: &mut Connection) {
        if self.viewers.is_empty() && self.probes.is_empty() {
            return;
        }
        let is_full = self.probes.len() >= PROBES_MAX && !self.probes.contains_key(&key);
        let mut followers = Vec::new();
        for (viewer, has_notice) in &mut self.viewers {
            if !connection.sockets.iter().any(|socket| viewer.follows(&connection.subject(Some(socket)))) {
                continue;
            }
            if !is_full {
                followers.push(viewer.clone());
            } else if !std::mem::replace(has_notice, true) {
                let text = "too many connections are followed, so the packets of some are not shown";
                viewer.push(Note::general(Kind::Notice, text).to_entry(clock::wall_us()));
            }
        }
        if followers.is_empty() {
            self.probes.remove(&key);
        } else {
            let new = || Probe::new(ConnectionId::of(&connection.sid), connection.address, connection.parser());
            self.probes.entry(key).or_insert_with(|| Rc::new(new())).set_viewers(followers);
        }
        if let Some(wire) = &mut connection.wire {
            wire.set_probe(self.probes.get(&key));
        }
    }
}
