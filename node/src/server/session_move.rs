//! Moves a new polling session to the node that receives its WebSocket. That node would otherwise have to relay the
//! WebSocket for as long as it is open.
//!
//! No state moves. The session has had no request yet, so the second node opens its own from the same handshake:
//!
//! 1. The first node keeps the handshake (`first_request`), and holds the next requests (`shard::session_moves`).
//! 2. The second node opens a pipe in [`take`], and receives the handshake from [`give`].
//! 3. The second node's limits and application check the handshake. If they admit the same client, that node sends the
//!    new session's id.
//! 4. The first node discards its session, confirms, and from then on passes the client's requests to the new one.
//!
//! Invariants:
//! - Both nodes have accepted the client, and the application's guards have had the same result on both, apart from the
//!   properties that the operator has listed in `cluster.move_ignored_properties`.
//! - The first node alone decides, and its session stays open until then. After any failure the WebSocket is relayed.
//! - The client never learns the new id.

pub(super) mod first_request;

use std::rc::Rc;

use http::header;
use mesh::{Pipe, PipeUse, wire::forward::MoveRequest};
use protocol::{engine::Revision, sid::Sid};
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, time::timeout};

use self::first_request::FirstRequest;
use super::{
    admission::admit,
    cors,
    delegation::Delegation,
    forward::{PATIENCE, edge},
    forwarding_headers,
    remote_addr::ClientInfo,
    worker_handshake,
};
use crate::{
    config::MoveSessions,
    metrics::{Label as _, RelayCause},
    runtime::clock,
    shard::{Shard, session_moves::MOVE_TIMEOUT},
    state::peer_call::json,
};

/// A message between two nodes while a polling session moves from one to the other, as JSON. Later releases must keep
/// this encoding.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Handshake(Box<FirstRequest>),
    /// The receiving node has opened a replacement session, with this id.
    Opened(String),
    Moved,
    /// Either node cancels the move. The string is the label of the [`RelayCause`] that explains why.
    Stays(String),
}

impl Step {
    fn stays(cause: RelayCause) -> Step {
        Step::Stays(cause.as_str().to_owned())
    }
}

/// Moves the polling session `sid` here from its node. Returns the id of the replacement session on this shard, or the
/// reason why the WebSocket must be relayed instead.
pub(super) async fn take(shard: &Rc<Shard>, sid: Sid) -> Result<Sid, RelayCause> {
    let context = shard.context();
    if context.settings().config.cluster.move_sessions == MoveSessions::Never {
        return Err(RelayCause::Disabled);
    }
    // A session of Engine.IO 3 cannot move, because its handshake has already connected a socket.
    if sid.revision() != Revision::V4 {
        return Err(RelayCause::Client);
    }
    let head = MoveRequest { sid: &sid.to_string() }.encode();
    let pipe = edge::open_pipe(context, sid, PipeUse::Brief, head).await.map_err(|_| RelayCause::Unavailable)?;
    context.move_policy.note_crossing();
    let received = timeout(MOVE_TIMEOUT, receive(&pipe)).await.map_err(|_| RelayCause::Unavailable)?;
    let first = match received {
        Some(Step::Handshake(first)) => first,
        Some(Step::Stays(cause)) => return Err(RelayCause::parse(&cause)),
        Some(Step::Opened(_) | Step::Moved) | None => return Err(RelayCause::Version),
    };
    let opened = timeout(MOVE_TIMEOUT, reopen(shard, &first)).await.unwrap_or(Err(RelayCause::Unavailable));
    send_last(&pipe, &opened.map_or_else(Step::stays, |sid| Step::Opened(sid.to_string()))).await;
    let opened = opened?;
    match timeout(PATIENCE, receive(&pipe)).await {
        Ok(Some(Step::Moved)) => {
            context.metrics.sessions_moved.inc();
            Ok(opened)
        }
        Ok(Some(Step::Stays(cause))) => {
            shard.with(|gateway| gateway.discard_session(&opened, clock::now()));
            Err(RelayCause::parse(&cause))
        }
        // The old node has neither confirmed nor cancelled the move. Keep the new session, because the move may have
        // completed. If it has not, the new session ends at its connect timeout.
        Ok(Some(Step::Handshake(_) | Step::Opened(_)) | None) | Err(_) => Err(RelayCause::Unavailable),
    }
}

/// Opens a session from another node's handshake, if this node and its application admit the same client.
async fn reopen(shard: &Rc<Shard>, first: &FirstRequest) -> Result<Sid, RelayCause> {
    let (context, settings) = (shard.context(), shard.context().settings().clone());
    let config = &settings.config;
    let (remote, mut request) = first.rebuild(&settings.session).ok_or(RelayCause::Version)?;
    let has_pages = config.server.upstream.is_some() || config.workers.serve_http;
    let delegation = Delegation::of(context, &request, has_pages).ok_or(RelayCause::Unavailable)?;
    let client = ClientInfo::of(remote, request.headers(), &config.server.trusted_proxies);
    let origin = request.headers().get(header::ORIGIN);
    if !delegation.cors && !cors::may_connect(&config.server.allowed_origins, origin, &client) {
        return Err(RelayCause::Identity);
    }
    forwarding_headers::rewrite(request.headers_mut(), &client, config);
    let mut new_session = admit(context, &client, &request).map_err(|_| RelayCause::Unavailable)?;
    new_session.is_moved = true;
    let (_offer, acceptance) = if config.workers.enabled {
        let is_guarded = first.is_guarded();
        Some(worker_handshake::repeat(shard, &client, delegation, &request, &mut new_session, is_guarded).await?)
            .unzip()
    } else {
        (None, None)
    };
    first.compare(context, &request, acceptance.as_ref())?;
    // The client already has an open packet from the old node, so this one is unused. Keep the receiver alive, or the
    // session would treat the packet as lost.
    let (reply, _open_packet) = oneshot::channel();
    shard.with(|gateway| {
        let sid = gateway.open_polling(new_session, reply, clock::now());
        if gateway.is_idle_session(&sid) {
            return Ok(sid);
        }
        gateway.discard_session(&sid, clock::now());
        Err(RelayCause::Unavailable)
    })
}

/// Serves another node's request to take over this shard's session `sid`, and replies whether the session has moved.
pub(crate) async fn give(shard: Rc<Shard>, sid: Sid, pipe: Box<Pipe>) {
    let decision = offer(&shard, sid, &pipe).await;
    send_last(&pipe, &decision.map_or_else(Step::stays, |()| Step::Moved)).await;
}

async fn offer(shard: &Shard, sid: Sid, pipe: &Pipe) -> Result<(), RelayCause> {
    let (context, settings) = (shard.context(), shard.context().settings().clone());
    let policy = &context.move_policy;
    if settings.config.cluster.move_sessions == MoveSessions::Never {
        return Err(RelayCause::Disabled);
    }
    let handshake = shard.with(|gateway| gateway.session_moves_mut().offer(sid, policy, clock::now()))?;
    let reply = async {
        pipe.send(handshake).await.ok()?;
        receive(pipe).await
    };
    let opened = match timeout(MOVE_TIMEOUT, reply).await {
        Ok(Some(Step::Opened(id))) => context.sid_keys.find(|key| Sid::parse(&id, key).ok()).ok_or(RelayCause::Version),
        Ok(Some(Step::Stays(cause))) => Err(RelayCause::parse(&cause)),
        Ok(Some(Step::Handshake(_) | Step::Moved) | None) | Err(_) => Err(RelayCause::Unavailable),
    };
    let now = clock::now();
    match opened {
        Ok(_) => policy.note_agreement(),
        Err(RelayCause::Identity) => policy.note_disagreement(now),
        Err(_) => {}
    }
    // Requests for the old session id are forwarded until none has arrived for this long. A live polling client sends
    // at least one per heartbeat.
    let idle_max = 2 * (settings.session.ping_interval + settings.session.ping_timeout);
    shard.with(|gateway| {
        let opened = opened.and_then(|to| gateway.is_idle_session(&sid).then_some(to).ok_or(RelayCause::Late));
        gateway.session_moves_mut().end_offer(sid, opened, idle_max, now)?;
        gateway.discard_session(&sid, now);
        Ok(())
    })
}

async fn receive(pipe: &Pipe) -> Option<Step> {
    serde_json::from_slice(&pipe.recv().await.ok()??).ok()
}

/// Sends this node's last message of a session move, and ends the pipe. A failure needs no handling, because the other
/// node's wait for the message has a timeout.
async fn send_last(pipe: &Pipe, step: &Step) {
    if let Ok(Ok(())) = timeout(PATIENCE, pipe.send(json(step).into())).await {
        pipe.finish().await;
    }
}
