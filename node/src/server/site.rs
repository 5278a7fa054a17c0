//! Everything on the client port besides Engine.IO: the probes, the client bundle and the demo page.
//!
//! Invariants: trailing slashes do not distinguish paths; a request with Engine.IO's parameters always reaches
//! Engine.IO, so `socketio.path = "/"` can share its path with the health check or the demo page.

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};

use crate::{
    net::query::Query,
    runtime::clock,
    server::{assets::Assets, transport::Body},
    state::{NodeState, health::Report},
};

/// Whether a request's path is the configured one. Clients and proxies add or remove trailing slashes.
fn is_same_path(requested: &str, configured: &str) -> bool {
    requested.starts_with('/') && requested.trim_end_matches('/') == configured.trim_end_matches('/')
}

/// Whether Engine.IO serves this path. As on the reference server, its requests may also use a path below the configured
/// one, for example to let a proxy route by it. That does not apply to `/`, where it would capture the application's pages.
pub(super) fn is_engine_io_path(uri: &Uri, socketio_path: &str) -> bool {
    let prefix = socketio_path.trim_end_matches('/');
    let is_below = !prefix.is_empty() && uri.path().strip_prefix(prefix).is_some_and(|rest| rest.starts_with('/'));
    is_same_path(uri.path(), socketio_path) || (is_below && names_transport(uri))
}

fn names_transport(uri: &Uri) -> bool {
    Query::parse(uri.query().unwrap_or_default()).transport.is_some()
}

/// Whether a request is for the upstream instead of Engine.IO. The two share the path `/` by the query.
pub(super) fn is_for_application(uri: &Uri, socketio_path: &str) -> bool {
    !is_engine_io_path(uri, socketio_path) || (socketio_path == "/" && !names_transport(uri))
}

/// The response if the request is for a probe or a file.
pub(super) fn respond<B>(context: &NodeState, assets: &Assets, request: &Request<B>) -> Option<Response<Body>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let (settings, path) = (context.settings(), request.uri().path());
    let is_engine_io = is_same_path(path, &settings.config.socketio.path)
        && Query::parse(request.uri().query().unwrap_or_default()) != Query::default();
    if is_engine_io {
        return None;
    }
    if settings.config.server.health_path.as_deref().is_some_and(|health| is_same_path(path, health)) {
        return Some(probe(context.health.ready()));
    }
    if settings.config.server.liveness_path.as_deref().is_some_and(|liveness| is_same_path(path, liveness)) {
        return Some(probe(context.health.live(clock::now())));
    }
    assets.respond(path, request.headers()).map(|asset| asset.map(Body::new))
}

/// The response to a probe, without the reasons for failed checks, which can name files and internal hosts.
fn probe(mut report: Report) -> Response<Body> {
    for check in &mut report.checks {
        check.why = None;
    }
    let mut response = Response::new(Body::new(Bytes::from(serde_json::to_vec(&report).unwrap_or_default())));
    *response.status_mut() = if report.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
