//! Reports the requests that get no session: to the trace, and as `connection_error` to a worker.

use std::net::IpAddr;

use http::{Request, Response, StatusCode, header};
use protocol::{engine::session::Refusal, sid::Sid};
use serde_json::{Value, json};

use super::{
    delegation::Delegation, forwarding_headers, remote_addr::ClientInfo, websocket::is_upgrade, worker_handshake,
};
use crate::{
    metrics::RejectReason,
    net::query::Query,
    state::NodeState,
    trace::{Actor, Cause, ConnectionId, Kind, Note, Subject, cut},
    worker::{event::Event, profile::Profile},
};

/// So much of a path or an origin is recorded.
const SHOWN_BYTES: usize = 120;
/// A worker with more queued output gets no `connection_error`, which must not delay its clients.
const QUEUED_BYTES_MAX: usize = 64 * 1024;

/// Counts and records a refusal for one of the node's limits.
pub(super) fn note_limit(node: &NodeState, address: IpAddr, reason: RejectReason) {
    node.metrics.rejected.of(reason).inc();
    node.trace.add_refusal(address, &reason.into());
}

/// Records a request that breaks a rule of Engine.IO. Returns the context for its `connection_error`.
pub(super) fn trace_invalid<B>(node: &NodeState, client: &ClientInfo, request: &Request<B>, refusal: Refusal) -> Value {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let sid = query.session().and_then(|sid| node.sid_keys.find(|key| Sid::parse(sid, key).ok()));
    let (transport, origin) = (query.transport.as_deref(), origin_of(request).unwrap_or_default());
    let (code, text, context) = match refusal {
        Refusal::TRANSPORT_UNKNOWN => {
            ("transport_unknown", "the request names no enabled transport".into(), json!({"transport": transport}))
        }
        Refusal::UNKNOWN_SID if sid.is_some() => ("session_unknown", "the session has ended".into(), json!({})),
        Refusal::UNKNOWN_SID => ("session_unknown", "this cluster has not issued the session".into(), json!({})),
        Refusal::BAD_HANDSHAKE_METHOD => {
            ("bad_method", "a handshake must be a GET".into(), json!({"method": request.method().as_str()}))
        }
        Refusal::FORBIDDEN => {
            ("origin", format!("the origin {origin:?} is not in `server.allowed_origins`"), json!({}))
        }
        Refusal::UNSUPPORTED_PROTOCOL_VERSION => {
            let text = "a Socket.IO 1 or 2 client needs `allowEIO3` or `socketio.allow_eio3`";
            ("version", text.into(), json!({"protocol": 3}))
        }
        _ if transport == Some("websocket") && !is_upgrade(request.headers()) => {
            let text = "a WebSocket request lacks `Upgrade`, so a proxy probably does not forward WebSockets";
            let name = if sid.is_some() { "TRANSPORT_MISMATCH" } else { "TRANSPORT_HANDSHAKE_ERROR" };
            ("no_upgrade", text.into(), json!({"name": name}))
        }
        _ => ("bad_request", "the origin or the transport is invalid".into(), json!({})),
    };
    let (connection, address) = (sid.as_ref().map(ConnectionId::of), Some(client.address));
    let cause = Cause::new(Actor::Node, code, format!("{}: {text}", refusal.message));
    node.trace.add(Note::caused(Kind::Refuse, Subject { connection, address, ..Subject::default() }, &cause));
    context
}

/// Records such a request, and reports it to a worker.
pub(super) fn note_invalid<B>(node: &NodeState, client: &ClientInfo, request: &mut Request<B>, refusal: Refusal) {
    let context = trace_invalid(node, client, request, refusal);
    let mut links = node.workers.links().into_iter();
    let Some(link) = links.find(|link| {
        link.takes_clients()
            && link.read_profile(Profile::wants_connection_errors) == Some(true)
            && link.is_responsive()
            && link.queued_bytes() < QUEUED_BYTES_MAX
    }) else {
        return;
    };
    // Workers never receive a session id.
    let has_no_sid = |pair: &&str| Query::parse(pair).session().is_none();
    let pairs: Vec<&str> = request.uri().query().unwrap_or_default().split('&').filter(has_no_sid).collect();
    let url = format!("{}?{}", request.uri().path(), pairs.join("&"));
    forwarding_headers::rewrite(request.headers_mut(), client, &node.settings().config);
    let mut handshake =
        worker_handshake::describe(&node.settings().config, client, Delegation::default(), request, false);
    handshake["url"] = url.into();
    let error = json!({"code": refusal.code, "message": refusal.message, "context": context, "handshake": handshake});
    link.send(Event::ConnectionError(&error));
}

/// Records an accepted handshake whose response a browser withholds from its page.
pub(super) fn check_cors<B, R>(node: &NodeState, client: &ClientInfo, request: &Request<B>, response: &Response<R>) {
    if response.status() == StatusCode::OK
        && !response.headers().contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN)
        && let Some(origin) = origin_of(request).filter(|origin| !client.is_same_origin(origin))
    {
        let text = format!("a browser blocks the response, because the application's `cors` does not allow {origin:?}");
        node.trace.add_refusal(client.address, &Cause::new(Actor::Application, "cors", text));
    }
}

fn origin_of<B>(request: &Request<B>) -> Option<&str> {
    Some(cut(request.headers().get(header::ORIGIN)?.to_str().ok()?, SHOWN_BYTES))
}

/// A handshake that is treated as a page.
pub(super) struct Stray {
    address: IpAddr,
    path: String,
}

impl Stray {
    pub(super) fn of<B>(request: &Request<B>, address: impl FnOnce() -> IpAddr) -> Option<Stray> {
        let query = Query::parse(request.uri().query()?);
        let is_handshake = query.eio.is_some() && query.transport.is_some() && query.session().is_none();
        (is_handshake && request.method() == http::Method::GET)
            .then(|| Stray { address: address(), path: cut(request.uri().path(), SHOWN_BYTES).to_owned() })
    }

    /// Records the wrong path, unless another Engine.IO server of the application has responded.
    pub(super) fn check<B>(self, node: &NodeState, response: &Response<B>) {
        let (status, kind) = (response.status(), response.headers().get(header::CONTENT_TYPE));
        let is_text = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
        if status == StatusCode::SWITCHING_PROTOCOLS || (status == StatusCode::OK && is_text) {
            return;
        }
        let (path, settings) = (self.path, node.settings());
        let text = format!("the client's `path` is {path:?}, but the server's is {:?}", settings.config.socketio.path);
        node.trace.add_refusal(self.address, &Cause::new(Actor::Node, "wrong_path", text));
    }
}
