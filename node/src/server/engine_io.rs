//! Serves one Engine.IO request.
//!
//! It passes `remote_addr` and `cors`, and `websocket` if it is an upgrade. `home` then routes it to `transport` if its
//! session is on this node, or else to `forward`. `compression` negotiates how replies are compressed.
//!
//! Invariants:
//! - Checks run in the order of the reference server: transport, origin, session, then method, upgrade and version.
//! - A session keeps its protocol version.

use std::rc::Rc;

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use mesh::Pipe;
use protocol::{
    engine::{Revision, session::Refusal},
    sid::Sid,
};
use tokio::sync::oneshot;

use super::{
    RETRY_AFTER,
    admission::admit,
    compression::{self, Offer},
    cors::{self, grants::Grants},
    delegation::Delegation,
    forward::edge,
    forwarding_headers,
    handover::{LocalSession, hand_over},
    home::{self, SessionLocation},
    malformed, plain, refusals,
    remote_addr::{ClientInfo, RemoteAddr},
    replies,
    session_move::{self, first_request::FirstRequest},
    transport::{Body, polling},
    websocket::{self, Invalid, is_upgrade},
    worker_handshake::{self, Outcome},
};
use crate::{
    metrics::{HandshakeError, RejectReason, RelayCause},
    net::query::Query,
    runtime::clock,
    shard::{
        Shard,
        session_moves::{Arrival, Destination},
        transport::poll_reply::PollReply,
    },
    state::admission::AdmissionError,
    trace::Subject,
};

/// The `Retry-After` value during graceful shutdown, when the client can retry at another node.
const RETRY_ELSEWHERE: &str = "1";

/// Returns the response with its CORS headers.
///
/// # Errors
/// The unchanged request, if it has turned out to be for another server of the application, or for that to refuse.
pub(super) async fn handle(
    shard: &Rc<Shard>,
    grants: &Grants,
    remote: RemoteAddr,
    mut delegation: Delegation,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Box<Request<Incoming>>> {
    let (settings, origin) = (shard.context().settings().clone(), request.headers().get(header::ORIGIN).cloned());
    let client = ClientInfo::of(remote, request.headers(), &settings.config.server.trusted_proxies);
    let mut is_remote = false;
    let mut response = loop {
        let routed = route(shard, &client, delegation, &request).await;
        if let Ok(Route::Poll { home: SessionLocation::Remote, .. } | Route::Upgrade(SessionLocation::Remote, _)) =
            routed
        {
            is_remote = true;
            shard.context().permits.addresses().note_forwarded(client.address, clock::now());
        }
        break match routed {
            Ok(Route::Preflight) => cors::preflight(request.headers()),
            Ok(Route::Poll { home, sid, callback }) => {
                let gzip_from = compression::gzip_threshold(shard, request.headers());
                let reply = home::serve(shard, home, sid, request).await.for_callback(callback.as_deref());
                count_handshake_error(shard, reply.code);
                compression::into_response(shard, reply, gzip_from).await
            }
            Ok(Route::Upgrade(home, sid)) => upgrade(shard, &client, delegation, &mut request, Some((home, sid))).await,
            Ok(Route::Open { callback }) => {
                let original = delegation.other_path.then(|| request.headers().clone());
                let first = FirstRequest::capture(shard.context(), remote, &request);
                forwarding_headers::rewrite(request.headers_mut(), &client, &settings.config);
                let response = if is_upgrade(request.headers()) {
                    upgrade(shard, &client, delegation, &mut request, None).await
                } else {
                    open_polling(shard, &client, delegation, &request, first, callback.as_deref()).await
                };
                if response.status() == StatusCode::OK {
                    grants.record(origin.as_ref(), delegation.cors.then(|| response.headers()));
                }
                match (response.extensions().get(), original) {
                    (Some(Outcome::Undecided), Some(original)) => {
                        *request.headers_mut() = original;
                        return Err(Box::new(request));
                    }
                    (Some(Outcome::Undecided), None) => {
                        delegation = Delegation::default();
                        continue;
                    }
                    (Some(Outcome::Decided), _) if delegation.cors => return Ok(response),
                    (Some(Outcome::Decided | Outcome::Closed) | None, _) => response,
                }
            }
            Err(_) if delegation.other_path => return Err(Box::new(request)),
            Err(refusal @ Refusal::TRANSPORT_UNKNOWN) if delegation.transport => {
                count_handshake_error(shard, refusal.code);
                refusals::trace_invalid(shard.context(), &client, &request, refusal);
                return Err(Box::new(request));
            }
            Err(refusal) => refuse(shard, &client, &mut request, refusal),
        };
    };
    if delegation.cors {
        grants.apply(origin.as_ref(), is_remote, response.headers_mut());
    } else {
        cors::allow(&shard.context().settings().config.server.allowed_origins, origin.as_ref(), response.headers_mut());
    }
    Ok(response)
}

/// Reports a refusal and builds its response. A WebSocket client expects the message as plain text instead of JSON.
fn refuse(shard: &Rc<Shard>, client: &ClientInfo, request: &mut Request<Incoming>, refusal: Refusal) -> Response<Body> {
    refusals::note_invalid(shard.context(), client, request, refusal);
    if !is_upgrade(request.headers()) {
        return finish(shard, refusal.into());
    }
    count_handshake_error(shard, refusal.code);
    let status = StatusCode::from_u16(refusal.status).unwrap_or(StatusCode::BAD_REQUEST);
    let mut response = plain(status, refusal.message);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html"));
    response
}

enum Route {
    Preflight,
    Poll {
        home: SessionLocation,
        sid: Sid,
        /// The JSONP callback index, if the client uses JSONP polling.
        callback: Option<String>,
    },
    /// A handshake, on either transport.
    Open {
        callback: Option<String>,
    },
    /// A WebSocket that upgrades an existing session.
    Upgrade(SessionLocation, Sid),
}

async fn route(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    delegation: Delegation,
    request: &Request<Incoming>,
) -> Result<Route, Refusal> {
    if request.method() == Method::OPTIONS {
        return Ok(Route::Preflight);
    }
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let context = shard.context();
    let settings = context.settings().clone();
    let (transports, allowed_origins) = (settings.config.socketio.transports, &settings.config.server.allowed_origins);
    let websocket = match query.transport.as_deref() {
        Some("polling") if transports.polling => false,
        Some("websocket") if transports.websocket => true,
        Some(_) | None => return Err(Refusal::TRANSPORT_UNKNOWN),
    };
    let origin = request.headers().get(header::ORIGIN);
    if origin.is_some_and(|origin| origin.to_str().is_err()) {
        return Err(Refusal::BAD_REQUEST);
    }
    if !delegation.cors && !cors::may_connect(allowed_origins, origin, client) {
        context.metrics.rejected.of(RejectReason::Origin).inc();
        return Err(Refusal::FORBIDDEN);
    }
    // JSONP applies only to GET requests of Engine.IO 3 clients.
    let callback = |revision| match query.callback.as_deref() {
        Some(callback) if revision == Revision::V3 && request.method() == Method::GET => {
            if cors::may_use_jsonp(allowed_origins, request.headers(), client) {
                return Ok(Some(callback.to_owned()));
            }
            context.metrics.rejected.of(RejectReason::Origin).inc();
            Err(Refusal::FORBIDDEN)
        }
        Some(_) | None => Ok(None),
    };
    let upgrade = is_upgrade(request.headers());
    if let Some(sid) = query.session() {
        let (home, sid) = find(shard, sid, upgrade).await.ok_or(Refusal::UNKNOWN_SID)?;
        // The version must match the session's. A poll may omit it; an upgrade without it means the oldest version.
        if (query.eio.is_some() || upgrade) && query.revision() != Some(sid.revision()) {
            return Err(Refusal::UNSUPPORTED_PROTOCOL_VERSION);
        }
        return match (websocket, upgrade) {
            (false, false) => Ok(Route::Poll { home, sid, callback: callback(sid.revision())? }),
            (true, true) => Ok(Route::Upgrade(home, sid)),
            (true, false) | (false, true) => Err(Refusal::BAD_REQUEST),
        };
    }
    if request.method() != Method::GET {
        return Err(Refusal::BAD_HANDSHAKE_METHOD);
    }
    if websocket != upgrade {
        return Err(Refusal::BAD_REQUEST);
    }
    let revision = match query.revision() {
        Some(Revision::V4) => Revision::V4,
        Some(Revision::V3) if settings.config.socketio.allow_eio3 => Revision::V3,
        Some(Revision::V3) | None => return Err(Refusal::UNSUPPORTED_PROTOCOL_VERSION),
    };
    Ok(Route::Open { callback: if websocket { None } else { callback(revision)? } })
}

/// Parses a session id and locates the session. Only the node named in the id knows whether the session exists, but the
/// id is authenticated before anything is forwarded to that node.
async fn find(shard: &Rc<Shard>, sid: &str, is_upgrade: bool) -> Option<(SessionLocation, Sid)> {
    let context = shard.context();
    let sid = context.sid_keys.find(|key| Sid::parse(sid, key).ok())?;
    if sid.node() != context.node.0 {
        return Some((SessionLocation::Remote, sid));
    }
    let at = context.shard_of(&sid)?;
    match polling::find(shard, at, sid, Arrival { is_upgrade, is_forwarded: false }).await {
        Destination::Here => Some((SessionLocation::Shard(at), sid)),
        Destination::Moved(to) => Some((SessionLocation::Remote, to)),
        Destination::Unknown => None,
    }
}

async fn open_polling(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    delegation: Delegation,
    request: &Request<Incoming>,
    first: Option<FirstRequest>,
    callback: Option<&str>,
) -> Response<Body> {
    let mut new_session = match admit(shard.context(), client, request) {
        Ok(new_session) => new_session,
        Err(why) => return refusal_response(shard, refusals::subject(client), why),
    };
    let offered = worker_handshake::offer(shard, client, delegation, request, &mut new_session, first.is_some());
    let (offer, acceptance) = match offered.await {
        Ok(accepted) => accepted.unzip(),
        Err(response) => return *response,
    };
    let movable = first.map(|first| first.into_movable(shard.context(), request, &new_session, acceptance.as_ref()));
    let (reply, opened) = oneshot::channel();
    shard.with(|gateway| {
        let sid = gateway.open_polling(new_session, reply, clock::now());
        if let Some(movable) = movable.filter(|_| gateway.is_idle_session(&sid)) {
            gateway.session_moves_mut().insert(sid, movable, clock::now());
        }
    });
    let reply = opened.await.unwrap_or_else(|_| Refusal::UNKNOWN_SID.into());
    let mut response = finish(shard, reply.for_callback(callback));
    worker_handshake::add_headers(&mut response, acceptance.map(|it| it.headers).unwrap_or_default());
    if delegation.cors
        && let Some(key) = offer.and_then(|offer| offer.connection())
    {
        refusals::check_cors(shard, key, client, request, &response);
    }
    response
}

pub(super) fn refusal_response(shard: &Rc<Shard>, client: Subject<'static>, why: AdmissionError) -> Response<Body> {
    refusals::note_limit(shard.context(), client, why.reason());
    let (status, text) = why.response();
    let mut response = plain(StatusCode::from_u16(status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE), text);
    let retry_after = if why == AdmissionError::Stopping { RETRY_ELSEWHERE } else { RETRY_AFTER };
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(retry_after));
    if matches!(why, AdmissionError::Descriptors | AdmissionError::Memory) {
        // The connection would keep what is short.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Responds with 101, then hands the socket to the session's shard. If the session is on another node and cannot move
/// here, relays the socket's bytes to that node.
async fn upgrade(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    delegation: Delegation,
    request: &mut Request<Incoming>,
    session: Option<(SessionLocation, Sid)>,
) -> Response<Body> {
    let mut response = match websocket::accept(request) {
        Ok(response) => response,
        Err(Invalid::Malformed(message)) => return malformed(shard, message),
        Err(Invalid::Version) => {
            let mut response = plain(StatusCode::UPGRADE_REQUIRED, "only WebSocket version 13 is supported");
            response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
            return response;
        }
    };
    let compresses = shard.context().settings().config.compression.enabled;
    let mut deflate = compresses.then(|| Offer::select(request.headers())).flatten();
    let is_bare = websocket::is_bare(request.headers());
    let mut target = match session {
        Some((SessionLocation::Shard(at), sid)) => UpgradeTarget::Local(LocalSession::Existing(at, sid)),
        Some((SessionLocation::Remote, sid)) => match Box::pin(session_move::take(shard, sid)).await {
            Ok(moved) => UpgradeTarget::Local(LocalSession::Existing(shard.number(), moved)),
            Err(cause) => match edge::upgrade(shard, sid, deflate.map(Offer::window), is_bare).await {
                Ok((pipe, compresses)) => {
                    deflate = deflate.filter(|_| compresses);
                    UpgradeTarget::Forwarded(pipe, (sid, cause))
                }
                Err(reply) => return finish(shard, reply.into_plain_text()),
            },
        },
        None => match admit(shard.context(), client, request) {
            Ok(new_session) => UpgradeTarget::Local(LocalSession::New(new_session)),
            Err(why) => return refusal_response(shard, refusals::subject(client), why),
        },
    };
    let mut offer = None;
    if let UpgradeTarget::Local(LocalSession::New(new_session)) = &mut target {
        match worker_handshake::offer(shard, client, delegation, request, new_session, false).await {
            Ok(Some((accepted, acceptance))) => {
                worker_handshake::add_headers(&mut response, acceptance.headers);
                offer = Some(accepted);
            }
            Ok(None) => {}
            Err(response) => return *response,
        }
    }
    if let Some(deflate) = deflate {
        deflate.accept(response.headers_mut());
    }
    let upgraded = hyper::upgrade::on(request);
    let to = shard.clone();
    shard.spawn(async move {
        let _offer = offer;
        // The upgrade fails if the client disconnected before the response was sent.
        let Ok(upgraded) = upgraded.await else { return };
        match target {
            UpgradeTarget::Local(whose) => hand_over(&to, upgraded, whose, deflate.map(Offer::window), is_bare),
            UpgradeTarget::Forwarded(pipe, session) => {
                edge::relay_websocket(to, session, pipe, TokioIo::new(upgraded)).await;
            }
        }
    });
    response
}

enum UpgradeTarget {
    /// A shard of this node.
    Local(LocalSession),
    /// The session stays on another node, so the WebSocket is relayed through this pipe. The pair is the session's id
    /// and the reason why it did not move here.
    Forwarded(Box<Pipe>, (Sid, RelayCause)),
}

fn finish(shard: &Rc<Shard>, reply: PollReply) -> Response<Body> {
    count_handshake_error(shard, reply.code);
    replies::into_response(&shard.context().settings().config, reply)
}

fn count_handshake_error(shard: &Rc<Shard>, code: Option<u8>) {
    let error = match code {
        Some(0) => HandshakeError::TransportUnknown,
        Some(1) => HandshakeError::SessionUnknown,
        Some(2) => HandshakeError::BadMethod,
        Some(3) => HandshakeError::BadRequest,
        Some(4) => HandshakeError::Forbidden,
        Some(5) => HandshakeError::Version,
        Some(_) | None => return,
    };
    shard.context().metrics.handshake_errors.of(error).inc();
}
