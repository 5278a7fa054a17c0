//! Continues the connections whose wait for their keys of `workers.route_by` has ended, and takes part in the census of keys.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use bytestring::ByteString;
use protocol::{engine::session::CloseReason, socketio::Packet};
use tokio::sync::oneshot;

use super::{key_holder::KeyHolder, mover::Mover};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{RejectReason, WorkerMove},
    policy::refusal::Refused,
    runtime::clock,
    shard::{
        message::reply,
        socket_ref::SocketRef,
        workers::{
            clients::{
                claims::{Candidate, Ended, Mode, Outcome, Worker},
                connections::{Deferred, Owned},
                peers::Remote,
            },
            host::Host,
            recovery::restorer::Restorer,
            sockets::closing::close_gracefully,
            state::Workers,
        },
    },
    worker::{
        ConnId,
        census::{Census, Holdings},
        event::Event,
        link::{Link, LinkId},
        route::RouteKey,
    },
};

const OTHER_WORKER: &str =
    "this namespace belongs to another worker (workers.route_by): connect to it with the option forceNew";

/// Runs the steps that no longer have to wait.
pub(crate) fn run_granted(gateway: &mut impl Host, now: Instant) {
    while let Some(ended) = next_ended(gateway, now) {
        if let Some(key) = ended.key {
            let hints = gateway.env().context.workers.key_hints();
            match ended.outcome {
                Outcome::Granted | Outcome::Forced => hints.insert(key, ended.link.id()),
                Outcome::Elsewhere(_) | Outcome::Lapsed | Outcome::Unreachable => hints.remove(key, ended.link.id()),
            }
        }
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
            Outcome::Elsewhere(keeper) => divert(gateway, ended, Some(keeper), now),
            Outcome::Lapsed => divert(gateway, ended, None, now),
            Outcome::Unreachable => {
                warn_limited!("a client's key of workers.route_by is open in a worker that has no link to this node");
                match gateway.workers().connections.find(ended.link.id(), ended.conn) {
                    Some(key) => Mover::new(gateway, now).fail(key, WorkerMove::Timeout),
                    None => divert(gateway, ended, None, now),
                }
            }
        }
    }
}

/// Chooses the worker at which a task claims a key: the one that the last claim has led to, or else as for a new search.
pub(crate) fn choose(
    gateway: &impl Host,
    key: RouteKey,
    lead: Option<Candidate>,
    present: Option<LinkId>,
) -> Option<(Arc<Link>, Mode)> {
    let peers = &gateway.workers().peers;
    let lead = lead.filter(|lead| peers.get(lead.link).is_some_and(|link| link.takes_clients()));
    let candidate = lead.or_else(|| peers.candidate(key, gateway.env().context.workers.key_hints(), present))?;
    Some((peers.get(candidate.link)?.clone(), candidate.mode()))
}

/// Claims a key, with the namespace for its `CLAIM`, under an id that belongs to no connection.
pub(crate) fn claim_for_task(
    gateway: &mut impl Host,
    link: &Arc<Link>,
    id: ConnId,
    key: (RouteKey, &str),
    mode: Mode,
) -> oneshot::Receiver<Outcome> {
    let (to, outcome) = oneshot::channel();
    let claims = gateway.workers_mut().connections.claims_mut();
    claims.insert(id, link, &[key], Deferred::Task(to), clock::now());
    claims.set_mode(id, mode);
    outcome
}

/// Takes a key that the worker `maker` has made from the connections of other workers that have only named it.
pub(crate) fn give_up_unused(gateway: &mut impl Host, route: RouteKey, maker: &str, now: Instant) {
    let connections = &gateway.workers().connections;
    let has_key =
        |key: &ConnKey| connections.get(*key).is_some_and(|it| it.has_key(route) && it.link.hello().id != maker);
    for key in Vec::from_iter(connections.keys().filter(has_key)) {
        KeyHolder::new(gateway, key, now).give_up(route);
    }
}

/// Makes a worker that links with keys forget those that this shard has granted to others, as while it was frozen.
pub(crate) fn revoke_regranted(Workers { peers, connections, .. }: &mut Workers, link: &Link) {
    if link.hello().keys.is_some_and(|keys| keys > 0) {
        for (holder, key) in connections.claims().grants().into_keys() {
            if peers.get(holder).is_some_and(|holder| holder.keeps_keys() && holder.hello().id != link.hello().id) {
                connections.claims_mut().revoke(link, key);
            }
        }
    }
}

/// The keys that this shard's connections have been granted at these workers.
pub(crate) fn list_keys(Workers { peers, connections, handshakes, .. }: &Workers, links: &[LinkId]) -> Holdings {
    let (claims, mut holdings) = (connections.claims(), Holdings::default());
    let granted = connections.routes().chain(handshakes.routes()).filter(|(conn, ..)| !claims.is_waiting(*conn));
    let mut keys: BTreeMap<LinkId, BTreeMap<RouteKey, u64>> = links.iter().map(|id| (*id, BTreeMap::new())).collect();
    let numbers = claims.grants();
    for (_, link, route) in granted {
        keys.get_mut(&link).map(|keys| keys.insert(route, numbers.get(&(link, route)).copied().unwrap_or(0)));
    }
    for (link, keys) in keys.into_iter().filter_map(|(id, keys)| Some((peers.get(id)?, keys))) {
        holdings.add(link.hello().id.clone(), link.is_stopping() || link.hello().standby, keys);
    }
    holdings
}

/// Continues the waits for a census, and takes the connections of split keys to one worker.
pub(crate) fn handle_census(gateway: &mut impl Host, census: Arc<Census>, now: Instant) {
    gateway.workers_mut().connections.claims_mut().tick();
    if gateway.env().shard == 0 {
        let Workers { peers, connections, .. } = gateway.workers_mut();
        for (key, keeper) in &census.keepers {
            for other in peers.links().filter(|link| link.hello().id != *keeper && link.hello().keys.is_some()) {
                connections.claims_mut().revoke(other, *key);
            }
        }
    }
    if gateway.workers_mut().peers.set_census(census) {
        gateway.handshakes().review();
        Mover::new(gateway, now).reroute();
    }
}

fn proceed(gateway: &mut impl Host, Ended { conn, link, steps, outcome, .. }: Ended<Deferred>, now: Instant) {
    let key = gateway.workers().connections.find(link.id(), conn);
    for step in steps {
        match step {
            Deferred::Handshake(request) => link.queue(Event::Open(conn, &request)),
            Deferred::Move => key.into_iter().for_each(|key| Mover::new(gateway, now).open(key)),
            Deferred::Connect { socket, packet, may_recover } => {
                gateway.workers_mut().connections.get_mut(socket.key).into_iter().for_each(Owned::settle);
                connect(gateway, &socket, &packet, may_recover, now);
            }
            Deferred::Task(to) => reply(to, outcome),
        }
    }
    if let Some(key) = key {
        gateway.resume_input(key, now);
    }
}

/// Passes a CONNECT to the worker, after an attempt to recover the client's session.
pub(crate) fn connect(gateway: &mut impl Host, socket: &SocketRef, packet: &Packet, may_recover: bool, now: Instant) {
    let Packet::Connect { auth, .. } = packet else { return };
    Restorer::new(gateway, now).connect(socket, auth.as_deref(), &packet.encode(), may_recover);
}

/// Takes a connection to the worker that keeps its key or, without one, back to the worker for a new key.
fn divert(gateway: &mut impl Host, ended: Ended<Deferred>, keeper: Option<Candidate>, now: Instant) {
    let key = gateway.workers().connections.find(ended.link.id(), ended.conn);
    let mut refused = Vec::new();
    for step in ended.steps {
        match step {
            Deferred::Handshake(request) => gateway.handshakes().divert(ended.conn, keeper, request, now),
            Deferred::Move => {}
            Deferred::Connect { socket, .. } => refused.push(socket),
            Deferred::Task(to) => reply(to, ended.outcome),
        }
    }
    let Some(key) = key else { return };
    let has_sockets = gateway.clients().get(key).is_some_and(|connection| !connection.sockets.is_empty());
    let Some(owned) = gateway.workers_mut().connections.get_mut(key) else { return };
    if refused.is_empty() || (!has_sockets && owned.saved.is_some()) {
        return Mover::new(gateway, now).divert(key, keeper);
    }
    // The connection has other namespaces at its worker.
    let Ok([socket]) = <[SocketRef; 1]>::try_from(refused) else {
        return close_gracefully(gateway, key, CloseReason::Rebalanced, now);
    };
    owned.reserved.retain(|reserved| reserved.socket != socket.socket);
    owned.claimed.retain(|claimed| *claimed != RouteKey::of(socket.namespace.as_bytes()));
    gateway.workers_mut().connections.forget_socket(&socket);
    refuse_elsewhere(gateway, key, socket.namespace);
    gateway.resume_input(key, now);
}

/// Refuses a CONNECT for a namespace that is another worker's key.
pub(crate) fn refuse_elsewhere(gateway: &mut impl Host, key: ConnKey, namespace: ByteString) {
    gateway.tally().rejected.push(RejectReason::BadRequest);
    warn_limited!("refusing a CONNECT: {OTHER_WORKER}");
    gateway.refuse_connect(key, namespace, &Refused::bad_request(OTHER_WORKER));
}

fn next_ended(gateway: &mut impl Host, now: Instant) -> Option<Ended<Deferred>> {
    if !gateway.workers().connections.claims().has_changes() {
        return None;
    }
    let context = gateway.env().context.clone();
    let Workers { peers, connections, .. } = gateway.workers_mut();
    let workers =
        peers.links().map(|link| Worker { link, stop_by: peers.stop_by(link.id()), keeps_keys: link.keeps_keys() });
    let remote = |route, since| {
        let remote = peers.remote(route, since);
        if remote != Remote::Free {
            context.workers.census_wanted().notify_one();
        }
        remote
    };
    connections.claims_mut().next_ended(&workers, remote, now)
}
