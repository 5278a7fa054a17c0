//! Handles a worker's `ADMIT`, for a socket that is resumed, recovered or new.

use std::{sync::Arc, time::Instant};

use super::{
    host::Host,
    recovery::restorer::Restorer,
    sockets::{admission::Admission, tracker::Tracker},
};
use crate::{
    formats::conn_key::ConnKey,
    worker::{command::Admit, event::Event, link::Link},
};

pub(super) fn handle(gateway: &mut impl Host, key: ConnKey, link: &Arc<Link>, admit: Admit, now: Instant) {
    link.admissions().note_admitted(gateway.env().context.workers.admissions());
    let (connections, namespace) = (&mut gateway.workers_mut().connections, &admit.namespace);
    if let Some(offered) = connections.moves_mut().take_offer(key, namespace) {
        connections.origins_mut().note_admitted(key, namespace, link);
        let Some(socket) = gateway.clients().socket_in(key, namespace) else {
            return gateway.workers().connections.notify(key, |conn| Event::Disconnected { conn, namespace });
        };
        Tracker::new(gateway, now).note_owner(&socket, link.hello().source());
        return Admission::new(gateway, now).reconcile(&socket, &offered, &admit.rooms);
    }
    let reserved = connections.get_mut(key).and_then(|owned| owned.take_reserved(namespace, admit.packet.body()));
    let Some(socket) = reserved else { return };
    let credentials = gateway.workers_mut().sessions.connects.admit(&socket);
    if gateway.workers().sessions.attempts.get(&socket).is_some() {
        Restorer::new(gateway, now).admit(&socket, admit);
    } else if Admission::new(gateway, now).create(&socket, &admit) {
        Admission::new(gateway, now).start(&socket, link, admit, credentials);
    }
}
