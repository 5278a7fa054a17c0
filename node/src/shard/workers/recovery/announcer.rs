//! Keeps a reported session from being recovered as it was before a change.
//!
//! The other nodes cannot distinguish a dead machine from one that is cut off and still serves its clients. So the
//! session's node announces each change to a peer. If none confirms it, the client gets the change's time in a token.
//!
//! Invariant: a client receives no ack that follows a join or a leave until a peer or its own token has that change.

use std::time::{Duration, Instant};

use bytestring::ByteString;

use super::reporting;
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::WorkerGap,
    policy::recovery::RECORD_TTL,
    runtime::clock,
    shard::{
        message,
        recovery::{CHANGED, Session},
        socket_ref::SocketRef,
        workers::{
            host::Host,
            sockets::{continuity, tracker::Tracker},
        },
    },
    worker::{batch::WorkerMessage, command::Action, packet::Kind, reports::SocketHash},
};

/// Announces a disconnect before it takes effect, because its client could receive no token afterwards.
pub(crate) fn before_action(gateway: &mut impl Host, key: ConnKey, action: &Action, now: Instant) {
    if let Action::Write { packet, .. } = action
        && packet.kind() == Kind::Disconnect
        && let Some(socket) = gateway.clients().socket_in(key, packet.namespace())
    {
        Tracker::new(gateway, now).announce(&socket, true);
    }
}

/// Sends the next round of changes, if one is due. [`end_round`] receives the result.
pub(crate) fn begin_round(gateway: &mut impl Host) {
    let Some(keys) = gateway.workers_mut().sessions.announcements.begin_round() else { return };
    let sockets = keys.into_iter().filter_map(|key| gateway.clients().get(key)).flat_map(|it| &it.sockets);
    let changes = sockets.filter_map(|socket| {
        Some((SocketHash::of(&socket.id), socket.recovery.as_ref()?.trail.as_ref()?.changed_us()?))
    });
    let (changes, context, shard) = (changes.collect(), gateway.env().context.clone(), gateway.env().shard);
    gateway.env().context.workers.spawn(async move {
        let is_confirmed = reporting::announce(&context, changes).await;
        context.shards[usize::from(shard)].send(message::Message::Worker(WorkerMessage::Announced { is_confirmed }));
    });
}

pub(crate) fn end_round(gateway: &mut impl Host, is_confirmed: bool, now: Instant) {
    let keys = gateway.workers_mut().sessions.announcements.end_round();
    gateway.workers_mut().order.note_wait_ended();
    if !is_confirmed {
        for key in keys {
            gateway.clients().sockets_of(key).iter().for_each(|socket| send_token(gateway, socket, now));
        }
    }
}

/// Ends a session that was recovered from a report, because its previous worker has returned with later changes.
pub(crate) fn handle_refuted(gateway: &mut impl Host, id: &ByteString, now: Instant) {
    if let Some(socket) = gateway.clients().find_socket(id) {
        Tracker::new(gateway, now).void(&socket);
        continuity::close(gateway, socket.key, WorkerGap::Link, now);
    }
}

fn send_token(gateway: &mut impl Host, socket: &SocketRef, now: Instant) {
    let (context, now_us) = (gateway.env().context.clone(), clock::wall_us());
    let Some(Session { trail: Some(trail), positions, .. }) = gateway.clients_mut().recovery_mut(socket) else {
        return;
    };
    // A peer that went down before the previous such token has no record that satisfies it.
    let since_token = Duration::from_micros(now_us.saturating_sub(positions.of(CHANGED)));
    if context.live_peers().is_empty() && !context.absences.has_recent(since_token.min(RECORD_TTL), now) {
        return;
    }
    positions.advance(CHANGED, trail.note_change(now_us));
    Tracker::new(gateway, now).mark_changed(socket);
    warn_limited!("no other node has confirmed the change of a session; it would not survive the loss of this machine");
    Tracker::new(gateway, now).send_token(socket, None);
}
