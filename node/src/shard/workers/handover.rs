//! Continues the connections whose wait for their keys of `workers.route_by` has ended.

use std::time::Instant;

use bytestring::ByteString;
use protocol::{engine::session::CloseReason, socketio::Packet};

use super::{
    Workers,
    claims::{Ended, Outcome, Worker},
    closing::close_gracefully,
    connections::{Deferred, Owned},
    host::{Host, Parts},
    mover::Mover,
    restorer::Restorer,
};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::RejectReason,
    policy::refusal::Refused,
    shard::socket_ref::SocketRef,
    worker::{event::Event, link::LinkId, route::RouteKey},
};

const OTHER_WORKER: &str =
    "this namespace belongs to another worker (workers.route_by): connect to it with the option forceNew";

/// Runs the steps that no longer have to wait.
pub(super) fn run_granted(gateway: &mut impl Host, now: Instant) {
    while let Some(ended) = next_ended(gateway.parts().workers, now) {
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

fn proceed(gateway: &mut impl Host, Ended { conn, link, steps, .. }: Ended<Deferred>, now: Instant) {
    let key = gateway.workers().connections.find(link.id(), conn);
    for step in steps {
        match step {
            Deferred::Handshake(request) => link.queue(Event::Open(conn, &request)),
            Deferred::Move => key.into_iter().for_each(|key| Mover::new(gateway, now).open(key)),
            Deferred::Connect { socket, packet, may_recover } => {
                gateway.parts().workers.connections.get_mut(socket.key).into_iter().for_each(Owned::settle);
                connect(gateway, socket, &packet, may_recover, now);
            }
        }
    }
    if let Some(key) = key {
        continue_input(gateway, key, now);
    }
}

/// Passes a CONNECT to the worker, after an attempt to recover the client's session.
pub(super) fn connect(gateway: &mut impl Host, socket: SocketRef, packet: &Packet, may_recover: bool, now: Instant) {
    let Packet::Connect { auth, .. } = packet else { return };
    Restorer::new(gateway, now).connect(socket, auth.as_deref(), packet.encode(), may_recover);
}

/// Takes a connection to the worker that keeps its key or, without one, back to the worker that the key hashes to.
fn divert(gateway: &mut impl Host, ended: Ended<Deferred>, keeper: Option<LinkId>, now: Instant) {
    let Workers { peers, connections, .. } = gateway.parts().workers;
    let key = connections.find(ended.link.id(), ended.conn);
    let mut refused = Vec::new();
    for step in ended.steps {
        match step {
            Deferred::Handshake(request) => {
                let keeper = keeper.and_then(|id| peers.get(&id)).map(|peer| &peer.link);
                connections.divert(ended.conn, keeper.filter(|link| link.takes_clients()), request, now);
            }
            Deferred::Move => {}
            Deferred::Connect { socket, .. } => refused.push(socket),
        }
    }
    let Some(key) = key else { return };
    let has_sockets = gateway.clients().get(key).is_some_and(|connection| !connection.sockets.is_empty());
    let Some(owned) = gateway.parts().workers.connections.get_mut(key) else { return };
    if refused.is_empty() || (!has_sockets && owned.saved.is_some()) {
        return Mover::new(gateway, now).divert(key, keeper);
    }
    // The connection has other namespaces at its worker.
    let Ok([socket]) = <[SocketRef; 1]>::try_from(refused) else {
        return close_gracefully(gateway, key, CloseReason::Rebalanced, now);
    };
    owned.reserved.retain(|reserved| reserved.socket != socket.socket);
    owned.claimed.retain(|claimed| *claimed != RouteKey::of(socket.namespace.as_bytes()));
    gateway.parts().workers.connections.forget_socket(&socket);
    refuse_elsewhere(gateway, key, socket.namespace);
    continue_input(gateway, key, now);
}

/// Refuses a CONNECT for a namespace that is another worker's key.
pub(super) fn refuse_elsewhere(gateway: &mut impl Host, key: ConnKey, namespace: ByteString) {
    gateway.parts().tally.rejected.push(RejectReason::BadRequest);
    warn_limited!("refusing a CONNECT: {OTHER_WORKER}");
    gateway.refuse_connect(key, namespace, &Refused::bad_request(OTHER_WORKER));
}

fn continue_input(gateway: &mut impl Host, key: ConnKey, now: Instant) {
    gateway.resume_input(key, now);
    let Parts { clients, env, .. } = gateway.parts();
    clients.arm_timer(env, key);
}

fn next_ended(Workers { peers, connections, stickiness, .. }: &mut Workers, now: Instant) -> Option<Ended<Deferred>> {
    let workers = peers.values().map(|peer| Worker {
        link: &peer.link,
        stop_by: peer.stop_by,
        keeps_keys: stickiness.applies_to(&peer.link),
    });
    connections.claims_mut().next_ended(&workers, now)
}
