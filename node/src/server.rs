//! The client port: serves HTTP/1.1 with hyper and routes each request.
//!
//! `acceptor` accepts a connection and completes TLS (`tls`), and `connection` reads its requests through `raw_url`.
//! `site` serves the health check and the `assets`, and `upstream` forwards unknown paths to the application.
//!
//! An Engine.IO request passes `remote_addr` and `cors`, and `websocket` if it is an upgrade. `home` then routes it to
//! `transport` if its session is on this node, or else to `forward`. `compression` negotiates how replies are compressed.
//!
//! Invariants:
//! - Checks run in the order of the reference server: transport, origin, session, then method, upgrade and version.
//! - A session keeps its protocol version.
//! - Every response of the node's own carries the CORS headers that apply to the request's origin.
//! - No worker, hook, handler or upstream receives a request that has not passed `forwarding_headers`.
//! - Request headers are limited in size, number and time.

mod acceptor;
pub mod assets;
mod compression;
mod connection;
mod cors;
pub(crate) mod forward;
mod forwarding_headers;
mod handover;
mod home;
mod raw_url;
mod remote_addr;
mod reserve;
mod site;
pub(crate) mod tls;
pub(crate) mod transport;
mod upstream;
mod websocket;
mod worker_handshake;

use std::rc::Rc;

use bytes::Bytes;
use compression::Offer;
use handover::{LocalSession, hand_over};
use home::SessionLocation;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use mesh::Pipe;
use protocol::{
    engine::{Revision, session::Refusal},
    sid::Sid,
};
use remote_addr::{ClientInfo, RemoteAddr};
use tokio::sync::oneshot;
use websocket::{Invalid, is_upgrade};

use crate::{
    metrics::{HandshakeError, RejectReason},
    net::{http_client::streaming::Origin, query::Query},
    runtime::clock,
    server::{forward::edge, transport::Body},
    shard::{
        Shard,
        message::{HttpMessage, Message},
        transport::poll_reply::PollReply,
    },
    state::admission::AdmissionError,
};

pub(crate) use acceptor::accept;

/// The `Retry-After` value for a refused client, in seconds.
const RETRY_AFTER: &str = "5";
/// The `Retry-After` value during graceful shutdown, when the client can retry at another node.
const RETRY_ELSEWHERE: &str = "1";

/// The static files, TLS configuration and upstream of the client port, shared by all shards.
pub(crate) struct ClientPort {
    pub(crate) assets: assets::Assets,
    pub(crate) tls: Option<tls::Tls>,
    /// `server.upstream`, if it is configured.
    pub(crate) upstream: Option<Origin>,
}

/// Refuses a request whose headers break the protocol. The connection closes, since the rest of it cannot be trusted.
fn malformed(shard: &Shard, message: &'static str) -> Response<Body> {
    shard.context().metrics.rejected.of(RejectReason::Headers).inc();
    tracing::debug!(reason = message, "a malformed request was refused");
    let mut response = plain(StatusCode::BAD_REQUEST, message);
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

async fn handle_engine_io(shard: &Rc<Shard>, remote: RemoteAddr, mut request: Request<Incoming>) -> Response<Body> {
    if request.method() == Method::OPTIONS {
        return cors::preflight(request.headers());
    }
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let wants_websocket = is_upgrade(request.headers());
    let client = ClientInfo::of(remote, request.headers(), &shard.context().settings().config.server.trusted_proxies);
    let routed = route(shard, &client, &request, &query).await;
    if let Ok(
        Route::Poll { home: SessionLocation::Remote, .. } | Route::WebSocket(Some((SessionLocation::Remote, _))),
    ) = routed
    {
        shard.context().permits.addresses().note_forwarded(client.address, clock::now());
    }
    if let Ok(Route::OpenPolling { .. } | Route::WebSocket(None)) = routed {
        forwarding_headers::rewrite(request.headers_mut(), &client);
    }
    match routed {
        Ok(Route::Poll { home, sid, callback }) => {
            let gzip_from = compression::gzip_threshold(shard, request.headers());
            let reply = home::serve(shard, home, sid, request).await.for_callback(callback.as_deref());
            count_handshake_error(shard, reply.code);
            compression::into_response(shard, reply, gzip_from).await
        }
        Ok(Route::OpenPolling { callback }) => open_polling(shard, &client, &request, callback.as_deref()).await,
        Ok(Route::WebSocket(session)) => upgrade(shard, &client, request, session).await,
        Err(refusal) if wants_websocket => {
            count_handshake_error(shard, refusal.code);
            text_refusal(refusal)
        }
        Err(refusal) => finish(shard, refusal.into()),
    }
}

/// Builds a refusal for a WebSocket client, which expects the message as plain text instead of JSON.
fn text_refusal(refusal: Refusal) -> Response<Body> {
    let status = StatusCode::from_u16(refusal.status).unwrap_or(StatusCode::BAD_REQUEST);
    let mut response = plain(status, refusal.message);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html"));
    response
}

enum Route {
    Poll {
        home: SessionLocation,
        sid: Sid,
        /// The JSONP callback index, if the client uses JSONP polling.
        callback: Option<String>,
    },
    OpenPolling {
        callback: Option<String>,
    },
    /// A WebSocket that upgrades an existing session, or with `None` opens a new session.
    WebSocket(Option<(SessionLocation, Sid)>),
}

async fn route(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    request: &Request<Incoming>,
    query: &Query<'_>,
) -> Result<Route, Refusal> {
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
    if !cors::may_connect(allowed_origins, origin, client) {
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
        let (home, sid) = find(shard, sid).await.ok_or(Refusal::UNKNOWN_SID)?;
        // The version must match the session's. A poll may omit it; an upgrade without it means the oldest version.
        if (query.eio.is_some() || upgrade) && query.revision() != Some(sid.revision()) {
            return Err(Refusal::UNSUPPORTED_PROTOCOL_VERSION);
        }
        return match (websocket, upgrade) {
            (false, false) => Ok(Route::Poll { home, sid, callback: callback(sid.revision())? }),
            (true, true) => Ok(Route::WebSocket(Some((home, sid)))),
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
    Ok(if websocket { Route::WebSocket(None) } else { Route::OpenPolling { callback: callback(revision)? } })
}

/// Parses a session id and locates the session. Only the node named in the id knows whether the session exists, but the
/// id is authenticated before anything is forwarded to that node.
async fn find(shard: &Rc<Shard>, sid: &str) -> Option<(SessionLocation, Sid)> {
    let context = shard.context();
    let sid = context.sid_keys.find(|key| Sid::parse(sid, key).ok())?;
    if sid.node() != context.node.0 {
        return Some((SessionLocation::Remote, sid));
    }
    let at = context.shard_of(&sid)?;
    let (reply, found) = oneshot::channel();
    shard.send_to_shard(at, Message::Http(HttpMessage::Find { sid, reply }));
    found.await.ok()?.then_some((SessionLocation::Shard(at), sid))
}

async fn open_polling(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    request: &Request<Incoming>,
    callback: Option<&str>,
) -> Response<Body> {
    let mut new_session = match shard.context().admit(client.address, request, clock::now()) {
        Ok(new_session) => new_session,
        Err(why) => return refusal_response(shard, why),
    };
    let (_offer, headers) = match worker_handshake::offer(shard, client, request, &mut new_session).await {
        Ok(accepted) => accepted.unzip(),
        Err(response) => return *response,
    };
    let (reply, opened) = oneshot::channel();
    shard.with(|gateway| gateway.open_polling(new_session, reply, clock::now()));
    let reply = opened.await.unwrap_or_else(|_| Refusal::UNKNOWN_SID.into());
    let mut response = finish(shard, reply.for_callback(callback));
    worker_handshake::add_headers(&mut response, headers.unwrap_or_default());
    response
}

fn refusal_response(shard: &Rc<Shard>, why: AdmissionError) -> Response<Body> {
    shard.context().metrics.rejected.of(why.reason()).inc();
    let (status, text) = why.response();
    let mut response = plain(StatusCode::from_u16(status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE), text);
    let retry_after = if why == AdmissionError::Stopping { RETRY_ELSEWHERE } else { RETRY_AFTER };
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(retry_after));
    response
}

/// Responds with 101, then hands the socket to the session's shard or relays its bytes to the session's node.
async fn upgrade(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    mut request: Request<Incoming>,
    session: Option<(SessionLocation, Sid)>,
) -> Response<Body> {
    let mut response = match websocket::accept(&request) {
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
    let mut target = match session {
        Some((SessionLocation::Shard(at), sid)) => UpgradeTarget::Local(LocalSession::Existing(at, sid)),
        Some((SessionLocation::Remote, sid)) => match edge::upgrade(shard, sid, deflate.map(Offer::window)).await {
            Ok((pipe, compresses)) => {
                deflate = deflate.filter(|_| compresses);
                UpgradeTarget::Forwarded(pipe, sid)
            }
            Err(reply) => return finish(shard, reply.into_plain_text()),
        },
        None => match shard.context().admit(client.address, &request, clock::now()) {
            Ok(new_session) => UpgradeTarget::Local(LocalSession::New(new_session)),
            Err(why) => return refusal_response(shard, why),
        },
    };
    let mut offer = None;
    if let UpgradeTarget::Local(LocalSession::New(new_session)) = &mut target {
        match worker_handshake::offer(shard, client, &request, new_session).await {
            Ok(Some((accepted, headers))) => {
                worker_handshake::add_headers(&mut response, headers);
                offer = Some(accepted);
            }
            Ok(None) => {}
            Err(response) => return *response,
        }
    }
    if let Some(deflate) = deflate {
        deflate.accept(response.headers_mut());
    }
    let upgraded = hyper::upgrade::on(&mut request);
    let to = shard.clone();
    shard.spawn(async move {
        let _offer = offer;
        // The upgrade fails if the client disconnected before the response was sent.
        let Ok(upgraded) = upgraded.await else { return };
        match target {
            UpgradeTarget::Local(whose) => hand_over(&to, upgraded, whose, deflate.map(Offer::window)),
            UpgradeTarget::Forwarded(pipe, sid) => edge::relay_websocket(to, sid, pipe, TokioIo::new(upgraded)).await,
        }
    });
    response
}

enum UpgradeTarget {
    /// A shard of this node.
    Local(LocalSession),
    /// Another node, reached through this pipe.
    Forwarded(Box<Pipe>, Sid),
}

fn finish(shard: &Rc<Shard>, reply: PollReply) -> Response<Body> {
    count_handshake_error(shard, reply.code);
    reply.into_response()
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

fn plain(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Full::new(Bytes::from_static(text.as_bytes())));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
