//! Continues the connections whose worker has received their keys of `workers.route_by`.

use std::time::Instant;

use protocol::socketio::Packet;

use super::{
    Workers,
    claims::Granted,
    connections::Deferred,
    host::{Host, Parts},
    mover::Mover,
    restorer::Restorer,
};
use crate::{logging::log_limit::warn_limited, shard::socket_ref::SocketRef, worker::event::Event};

/// Runs the steps that no longer have to wait.
pub(super) fn run_granted(gateway: &mut impl Host, now: Instant) {
    while let Some(Granted { conn, link, steps, is_forced }) = next_granted(gateway.parts().workers, now) {
        if is_forced {
            gateway.env().context.metrics.worker_handovers_forced.inc();
            warn_limited!(
                worker = link.hello().name,
                "giving a worker a key of workers.route_by that another worker has not given up in time"
            );
        }
        let key = gateway.workers().connections.find(link.id(), conn);
        for step in steps {
            match step {
                Deferred::Handshake(request) => link.queue(Event::Open(conn, &request)),
                Deferred::Move => key.into_iter().for_each(|key| Mover::new(gateway, now).open(key)),
                Deferred::Connect { socket, packet, may_recover } => {
                    connect(gateway, socket, &packet, may_recover, now);
                }
            }
        }
        if let Some(key) = key {
            gateway.resume_input(key, now);
            let Parts { clients, env, .. } = gateway.parts();
            clients.arm_timer(env, key);
        }
    }
}

/// Passes a CONNECT to the worker, after an attempt to recover the client's session.
pub(super) fn connect(gateway: &mut impl Host, socket: SocketRef, packet: &Packet, may_recover: bool, now: Instant) {
    let Packet::Connect { auth, .. } = packet else { return };
    Restorer::new(gateway, now).connect(socket, auth.as_deref(), packet.encode(), may_recover);
}

fn next_granted(Workers { peers, connections, .. }: &mut Workers, now: Instant) -> Option<Granted<Deferred>> {
    connections.claims_mut().next_granted(&peers.values().map(|peer| (&peer.link, peer.stop_by)), now)
}
