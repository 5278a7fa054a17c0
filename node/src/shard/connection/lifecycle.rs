//! The steps in the life of one connection's transport, with their metrics: open, poll response, upgrade and end.

use std::time::Instant;

use bytestring::ByteString;
use protocol::{
    engine::{
        Revision,
        session::{CloseReason, Session, Transport},
    },
    sid::Sid,
    socket_id,
    socketio::{Decoder, Packet},
};
use smallvec::SmallVec;

use super::{CloseFrames, Connection, client_limiter::ClientLimiter, ws_writer::Wire};
use crate::{
    metrics::{Label as _, RejectReason, UpgradeResult},
    shard::{
        context::low_generation, counters::Tally, env::Env, handler::Layer, room::Rooms,
        transport::poll_reply::PollReply,
    },
    state::admission::NewSession,
    trace::{Actor, Cause, Kind, Note},
};

/// Creates a connection. An Engine.IO 3 client implies a CONNECT by its handshake; that packet is returned too.
pub(crate) fn open(
    env: &Env,
    transport: Transport,
    new_session: NewSession,
    wire: Option<Wire>,
    now: Instant,
) -> (Connection, Option<Packet>) {
    let Env { context, settings, .. } = env;
    let generation = low_generation(context.generation);
    let revision = if new_session.legacy_query.is_some() { Revision::V3 } else { Revision::V4 };
    let random =
        if revision == Revision::V3 { socket_id::mark_for_masking(new_session.random) } else { new_session.random };
    let sid = Sid::mint(context.node.0, generation, env.shard, revision, random, &context.sid_keys.signing());
    let (decoder, implied) = match (context.layer, new_session.legacy_query) {
        (Layer::SocketIo, Some(query)) => {
            let (decoder, connect) = Decoder::for_old(&query, settings.client_decoder());
            (decoder, Some(connect))
        }
        (Layer::SocketIo, _) if settings.config.workers.enabled => {
            (Decoder::marking_dates(settings.client_decoder()), None)
        }
        (Layer::SocketIo | Layer::EngineIo, _) => (Decoder::new(settings.client_decoder()), None),
    };
    let mut session = Session::new(settings.session.clone(), transport, &sid, now);
    if new_session.is_python {
        session.omit_close_packet();
    }
    if new_session.long_responses {
        session.allow_long_responses();
    }
    context.metrics.connections.of(transport.into()).inc();
    if !new_session.is_moved {
        context.metrics.connections_opened.of(transport.into()).inc();
    }
    if revision == Revision::V3 {
        context.metrics.old_connections.inc();
    }
    let connection = Connection {
        permit: new_session.permit,
        address: new_session.address,
        forwarded_for: new_session.forwarded_for.map(Box::new),
        headers: new_session.headers,
        sid,
        session,
        decoder,
        sockets: SmallVec::new(),
        wire,
        polling: None,
        connecting_since: match context.layer {
            Layer::SocketIo => Some(Box::new(now)),
            Layer::EngineIo => None,
        },
        auth_deadline: None,
        expiry_notified: false,
        limiter: ClientLimiter::default(),
        opened: env.uptime_seconds(now),
        last_input: env.uptime_seconds(now),
        timer_at: None,
        dirty: false,
        shed: false,
        close_frames: match (new_session.is_okhttp, new_session.is_python) {
            (true, _) => CloseFrames::Ignored,
            (false, true) => CloseFrames::Handled,
            (false, false) => CloseFrames::Unknown { is_bare: false },
        },
    };
    (connection, implied)
}

/// Responds to the open poll. If its client has disconnected, the packets are lost, and so the session is closed.
/// Returns whether the poll has taken the response.
pub(crate) fn complete_poll(
    connection: &mut Connection,
    body: ByteString,
    env: &Env,
    tally: &mut Tally,
    now: Instant,
) -> bool {
    if let Some(deadline) = connection.session.last_post_deadline() {
        env.context.workers.reconnects().delay(connection.address, deadline);
    }
    let Some(poll) = connection.polling.as_mut().and_then(|polling| polling.poll.take()) else { return false };
    let bytes = body.len() as u64;
    let sent = poll.send(PollReply::packets(body));
    match &sent {
        Ok(()) => tally.bytes_sent += bytes,
        Err(lost) if lost.has_data() => connection.session.close(CloseReason::TransportError, now),
        Err(_) => {}
    }
    sent.is_ok()
}

/// Makes the candidate WebSocket the connection's transport.
pub(crate) fn upgrade(connection: &mut Connection, env: &Env) {
    if let Some(wire) = &mut connection.wire {
        wire.become_transport();
    }
    // The session has completed its last poll before it reports the upgrade.
    connection.polling = None;
    let metrics = &env.context.metrics;
    metrics.connections.of(Transport::Polling.into()).dec();
    metrics.connections.of(Transport::WebSocket.into()).inc();
    note_upgrade(connection, UpgradeResult::Upgraded, env);
}

fn note_upgrade(connection: &Connection, result: UpgradeResult, env: &Env) {
    env.context.metrics.upgrades.of(result).inc();
    let (trace, subject) = (&env.context.trace, connection.subject(connection.sockets.first()));
    if result == UpgradeResult::Upgraded {
        return trace.add(Note::new(Kind::Upgrade, subject, "to WebSocket"));
    }
    let text = format!("{} The client stays on polling.", result.description());
    trace.add(Note::caused(Kind::Upgrade, subject, &Cause::new(Actor::Network, result.as_str(), text)));
}

/// Closes the connection's WebSocket from the server's side.
pub(crate) fn close_websocket(
    connection: &mut Connection,
    code: Option<u16>,
    env: &Env,
    rooms: &mut Rooms,
    tally: &mut Tally,
    now: Instant,
) {
    let signal = connection.close_signal(code);
    if let Some(reason) = connection.session.graceful_close_reason().filter(|_| !connection.polls()) {
        // No FIN follows a close frame, because a proxy would then discard what the client has written.
        return connection.wire.iter_mut().for_each(|wire| wire.put_close(signal, Some(reason)));
    }
    let Some(wire) = connection.wire.take() else { return };
    wire.close(signal, connection.session.closed_for(), rooms, tally);
    if connection.polls() {
        let late = connection.polling.as_ref().and_then(|polling| polling.upgrade_by).is_some_and(|by| by <= now);
        let result = if late { UpgradeResult::TimedOut } else { UpgradeResult::Abandoned };
        note_upgrade(connection, result, env);
    }
}

/// Drops a WebSocket that has ended or failed, and returns whether there was one. A polling session continues.
pub(crate) fn lose_websocket(
    connection: &mut Connection,
    clean: bool,
    env: &Env,
    rooms: &mut Rooms,
    tally: &mut Tally,
    now: Instant,
) -> bool {
    let Some(wire) = connection.wire.take() else { return false };
    wire.end(rooms, tally);
    if connection.polls() {
        note_upgrade(connection, UpgradeResult::Abandoned, env);
    }
    connection.session.handle_websocket_closed(clean, now);
    true
}

/// Releases the resources of a removed connection.
pub(crate) fn end(mut connection: Connection, reason: CloseReason, env: &Env, rooms: &mut Rooms, tally: &mut Tally) {
    if let Some(wire) = connection.wire.take() {
        wire.end(rooms, tally);
    }
    let metrics = &env.context.metrics;
    metrics.connections.of(connection.session.transport().into()).dec();
    metrics.connections_closed.of(reason.into()).inc();
    if connection.sid.revision() == Revision::V3 {
        metrics.old_connections.dec();
    }
    if reason == CloseReason::SlowConsumer {
        metrics.slow_consumers_closed.inc();
        tally.rejected.push(RejectReason::SlowConsumer);
    }
}

/// Whether a session's queued input is still processed after the session has closed for `reason`. That is so if the
/// client, its network or a malformed packet caused the close, and in a drain or a rebalance.
pub(crate) fn keeps_input(reason: CloseReason) -> bool {
    use CloseReason::{ClientClose, Draining, ParseError, PingTimeout, Rebalanced, TransportClose, TransportError};
    matches!(reason, ClientClose | TransportClose | TransportError | PingTimeout | ParseError | Draining | Rebalanced)
}
