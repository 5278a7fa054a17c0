//! Reports the requests that get no session: to the trace, and as `connection_error` to a worker.

mod wording;

use std::{rc::Rc, time::Duration};

use http::{Request, Response, StatusCode, header};
use protocol::{engine::session::Refusal, sid::Sid};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    delegation::Delegation, forwarding_headers, handshake_json, remote_addr::ClientInfo, websocket::is_upgrade,
};
use crate::{
    formats::conn_key::ConnKey,
    metrics::{Label as _, RejectReason, WorkerHandshake},
    net::query::Query,
    shard::Shard,
    state::NodeState,
    trace::{Actor, Cause, ConnectionId, Subject, cut},
    worker::{event::Event, profile::Profile},
};

/// So much of a path or an origin is recorded.
const SHOWN_BYTES: usize = 120;
/// A worker with more queued output gets no `connection_error`, which must not delay its clients.
const QUEUED_BYTES_MAX: usize = 64 * 1024;
/// A client that could read its handshake polls within this time.
const FIRST_POLL_WAIT: Duration = Duration::from_secs(5);

/// The client, as the trace names it.
pub(super) fn subject(client: &ClientInfo) -> Subject<'static> {
    Subject { forwarded_for: client.other_visitor(), ..client.address.into() }
}

/// Counts and records a refusal for one of the node's limits.
pub(super) fn note_limit(node: &NodeState, client: impl Into<Subject<'static>>, reason: RejectReason) {
    node.metrics.rejected.of(reason).inc();
    node.trace.add_refusal(client.into(), &reason.into());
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
    let connection = sid.as_ref().map(ConnectionId::of);
    let cause = Cause::new(Actor::Node, code, format!("{}: {text}", refusal.message));
    node.trace.add_refusal(Subject { connection, ..subject(client) }, &cause);
    context
}

/// Records such a request, and reports it to a worker.
pub(super) fn note_invalid<B>(node: &NodeState, client: &ClientInfo, request: &mut Request<B>, refusal: Refusal) {
    let context = trace_invalid(node, client, request, refusal);
    let mut links = node.workers.links().into_iter();
    let Some(link) = links.find(|link| {
        link.takes_new_clients()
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
        handshake_json::describe(&node.settings().config, client, Delegation::default(), request, false);
    handshake["url"] = url.into();
    let error = json!({"code": refusal.code, "message": refusal.message, "context": context, "handshake": handshake});
    link.send(Event::ConnectionError(&error));
}

/// Why the application has refused a handshake with this response. It has no status if it has closed the connection.
pub(super) fn by_application<B>(
    node: &NodeState,
    delegation: Delegation,
    request: &Request<B>,
    status: Option<StatusCode>,
    body: &str,
) -> Cause {
    let origin = origin_of(request).map(|origin| format!(" from the origin {origin:?}")).unwrap_or_default();
    let check = status.and_then(|status| wording::check_of(status, body));
    let mut text = match (check, status) {
        (Some(check), Some(status)) => format!("its {check} refused the handshake{origin} with {status}"),
        (None, Some(status)) => format!("it responded to the handshake{origin} with {status}"),
        (_, None) => format!("it closed the handshake{origin} without a response"),
    };
    if delegation.other_path && check.is_none() {
        text = format!("{}; {text}", wrong_path(node, request.uri().path()));
    } else if status == Some(StatusCode::FORBIDDEN)
        && body.is_empty()
        && !origin.is_empty()
        && is_upgrade(request.headers())
    {
        // ASGI gives a refused WebSocket no body, so the check is unknown.
        text.push_str(", as an ASGI server does for an origin outside `cors_allowed_origins`");
    }
    Cause::new(Actor::Application, WorkerHandshake::Refused.as_str(), text)
}

/// Records an accepted handshake whose response a browser has withheld from its page. A missing CORS header does not
/// prove that: a proxy may add it, and other clients ignore it.
pub(super) fn check_cors<B, R>(
    shard: &Rc<Shard>,
    key: ConnKey,
    client: &ClientInfo,
    request: &Request<B>,
    response: &Response<R>,
) {
    let Some(origin) = origin_of(request).filter(|origin| !client.is_same_origin(origin)) else { return };
    let allowed = response.headers().get(header::ACCESS_CONTROL_ALLOW_ORIGIN);
    if response.status() != StatusCode::OK || allowed.is_some_and(|allowed| allowed == "*" || allowed == origin) {
        return;
    }
    let text =
        format!("the client stopped after its handshake, and the application's `cors` does not allow {origin:?}");
    let (own_shard, cause) = (shard.clone(), Cause::new(Actor::Application, "cors", text));
    shard.spawn(async move {
        sleep(FIRST_POLL_WAIT).await;
        own_shard.with(|gateway| {
            if let Some(connection) = gateway.clients().get(key).filter(|it| it.has_only_handshake()) {
                own_shard.context().trace.add_refusal(connection.subject(None), &cause);
                gateway.clients_mut().traced_mut().note_failed_connect(key, cause);
            }
        });
    });
}

fn wrong_path(node: &NodeState, path: &str) -> String {
    let (path, settings) = (cut(path, SHOWN_BYTES), node.settings());
    format!("the client's `path` is {path:?}, but the server's is {:?}", settings.config.socketio.path)
}

fn origin_of<B>(request: &Request<B>) -> Option<&str> {
    Some(cut(request.headers().get(header::ORIGIN)?.to_str().ok()?, SHOWN_BYTES))
}

/// A handshake that is treated as a page.
pub(super) struct Stray {
    client: Subject<'static>,
    path: String,
}

impl Stray {
    pub(super) fn of<B>(request: &Request<B>, client: impl FnOnce() -> Subject<'static>) -> Option<Stray> {
        let query = Query::parse(request.uri().query()?);
        let is_handshake = query.eio.is_some() && query.transport.is_some() && query.session().is_none();
        (is_handshake && request.method() == http::Method::GET)
            .then(|| Stray { client: client(), path: cut(request.uri().path(), SHOWN_BYTES).to_owned() })
    }

    /// Records the wrong path, unless another Engine.IO server of the application has responded.
    pub(super) fn check<B>(self, node: &NodeState, response: &Response<B>) {
        let (status, kind) = (response.status(), response.headers().get(header::CONTENT_TYPE));
        let is_text = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
        if status == StatusCode::SWITCHING_PROTOCOLS || (status == StatusCode::OK && is_text) {
            return;
        }
        self.record(node);
    }

    pub(super) fn record(self, node: &NodeState) {
        node.trace.add_refusal(self.client, &Cause::new(Actor::Node, "wrong_path", wrong_path(node, &self.path)));
    }
}
