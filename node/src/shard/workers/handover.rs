//! Continues the connections whose wait for their keys of `workers.route_by` has ended.

use std::{sync::Arc, time::Instant};

use bytestring::ByteString;
use protocol::{engine::session::CloseReason, socketio::Packet};

use super::{
    claims::{Ended, Outcome, Worker},
    closing::close_gracefully,
    connections::{Deferred, Owned},
    host::MoveHost,
    mover::Mover,
    restorer::Restorer,
};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::RejectReason,
    policy::refusal::Refused,
    shard::socket_ref::SocketRef,
    worker::{
        event::Event,
        link::{Link, LinkId},
        route::RouteKey,
    },
};

const OTHER_WORKER: &str =
    "this namespace belongs to another worker (workers.route_by): connect to it with the option forceNew";

/// Runs the steps that no longer have to wait.
pub(super) fn run_granted(gateway: &mut impl MoveHost, now: Instant) {
    while let Some(ended) = next_ended(gateway, now) {
        match ended.outcome {
            Outcome::Granted => proceed(gateway, ended, now),
            Outcome::Forced => {
                gateway.env().context.metrics.worker_handovers_forced.inc();
                warn_limited!(
                    worker = ended.link.hello().name,
                    "giving a worker a key of workers.route_by that another worker has not given up in time"
                );
                proceed(gateway, ended, now);
            }
            Outcome::KeptBy(keeper) => divert(gateway, ended, Some(keeper), now),
            Outcome::Lapsed => divert(gateway, ended, None, now),
        }
    }
}

fn proceed(gateway: &mut impl MoveHost, Ended { conn, link, steps, .. }: Ended<Deferred>, now: Instant) {
    let key = gateway.connections().find(link.id(), conn);
    for step in steps {
        match step {
            Deferred::Handshake(request) => link.queue(Event::Open(conn, &request)),
            Deferred::Move => key.into_iter().for_each(|key| Mover::new(gateway, now).open(key)),
            Deferred::Connect { socket, packet, may_recover } => {
                gateway.connections_mut().get_mut(socket.key).into_iter().for_each(Owned::settle);
                connect(gateway, socket, &packet, may_recover, now);
            }
        }
    }
    if let Some(key) = key {
        continue_input(gateway, key, now);
    }
}

/// Passes a CONNECT to the worker, after an attempt to recover the client's session.
pub(super) fn connect(
    gateway: &mut impl MoveHost,
    socket: SocketRef,
    packet: &Packet,
    may_recover: bool,
    now: Instant,
) {
    let Packet::Connect { auth, .. } = packet else { return };
    Restorer::new(gateway, now).connect(socket, auth.as_deref(), packet.encode(), may_recover);
}

/// Takes a connection to the worker that keeps its key or, without one, back to the worker that the key hashes to.
fn divert(gateway: &mut impl MoveHost, ended: Ended<Deferred>, keeper: Option<LinkId>, now: Instant) {
    let key = gateway.connections().find(ended.link.id(), ended.conn);
    let mut refused = Vec::new();
    for step in ended.steps {
        match step {
            Deferred::Handshake(request) => gateway.handshakes().divert(ended.conn, keeper, request, now),
            Deferred::Move => {}
            Deferred::Connect { socket, .. } => refused.push(socket),
        }
    }
    let Some(key) = key else { return };
    let has_sockets = gateway.clients().get(key).is_some_and(|connection| !connection.sockets.is_empty());
    let Some(owned) = gateway.connections_mut().get_mut(key) else { return };
    if refused.is_empty() || (!has_sockets && owned.saved.is_some()) {
        return Mover::new(gateway, now).divert(key, keeper);
    }
    // The connection has other namespaces at its worker.
    let Ok([socket]) = <[SocketRef; 1]>::try_from(refused) else {
        return close_gracefully(gateway, key, CloseReason::Rebalanced, now);
    };
    owned.reserved.retain(|reserved| reserved.socket != socket.socket);
    owned.claimed.retain(|claimed| *claimed != RouteKey::of(socket.namespace.as_bytes()));
    gateway.connections_mut().forget_socket(&socket);
    refuse_elsewhere(gateway, key, socket.namespace);
    continue_input(gateway, key, now);
}

/// Refuses a CONNECT for a namespace that is another worker's key.
pub(super) fn refuse_elsewhere(gateway: &mut impl MoveHost, key: ConnKey, namespace: ByteString) {
    gateway.tally().rejected.push(RejectReason::BadRequest);
    warn_limited!("refusing a CONNECT: {OTHER_WORKER}");
    gateway.refuse_connect(key, namespace, &Refused::bad_request(OTHER_WORKER));
}

fn continue_input(gateway: &mut impl MoveHost, key: ConnKey, now: Instant) {
    gateway.resume_input(key, now);
    gateway.arm_timer(key);
}

fn next_ended(gateway: &mut impl MoveHost, now: Instant) -> Option<Ended<Deferred>> {
    if !gateway.connections().claims().has_changes() {
        return None;
    }
    let (peers, stickiness) = (gateway.peers(), gateway.stickiness());
    let describe = |link: &Arc<Link>| (link.clone(), peers.stop_by(link.id()), stickiness.applies_to(link));
    let workers: Vec<_> = peers.links().map(describe).collect();
    let workers =
        workers.iter().map(|(link, stop_by, keeps_keys)| Worker { link, stop_by: *stop_by, keeps_keys: *keeps_keys });
    gateway.connections_mut().claims_mut().next_ended(&workers, now)
}
