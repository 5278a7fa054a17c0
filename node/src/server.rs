//! The client port: serves HTTP/1.1 with hyper and routes each request.
//!
//! `acceptor` accepts a connection and completes TLS (`tls`), and `connection` reads its requests through `raw_url`.
//! `site` serves the health check and the `assets`, and `upstream` forwards unknown paths to the application.
//!
//! `delegation` selects the requests for `engine_io`. `application_ports` accepts on the ports of an application, and
//! `packing` chooses the shard of a connection there. `session_move` brings a new session to the node that has
//! received its WebSocket, and `forward` serves the sessions that stay on another node.
//!
//! Invariants:
//! - Every response of the node's own carries the CORS headers that apply to the request's origin.
//! - No worker, hook, handler or upstream receives a request that has not passed `forwarding_headers`.
//! - Request headers are limited in size, number and time.

mod acceptor;
mod admission;
mod application_ports;
pub(crate) mod assets;
mod compression;
mod connection;
mod cors;
mod delegation;
mod engine_io;
pub(crate) mod forward;
mod forwarding_headers;
mod handover;
mod handshake_json;
mod home;
mod packing;
mod raw_url;
mod refusals;
mod remote_addr;
mod replies;
mod reserve;
pub(crate) mod session_move;
mod site;
pub(crate) mod tls;
pub(crate) mod transport;
mod upstream;
mod websocket;
mod worker_handshake;
mod worker_wait;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

use self::transport::Body;
use crate::{metrics::RejectReason, net::http_client::streaming::Origin, shard::Shard};

pub(crate) use acceptor::accept;
pub(crate) use cors::grants::Grants;
pub(crate) use packing::Packing;
pub(crate) use upstream::relay::accept as accept_page_connection;

/// The `Retry-After` value for a refused client, in seconds.
const RETRY_AFTER: &str = "5";

/// The static files, TLS configuration and upstream of the client port, shared by all shards.
pub(crate) struct ClientPort {
    pub(crate) assets: assets::Assets,
    pub(crate) tls: Option<tls::Tls>,
    /// `server.upstream`, if it is configured.
    pub(crate) upstream: Option<Origin>,
    pub(crate) grants: Grants,
    /// For this port, and for the application's own.
    pub(crate) packing: [Packing; 2],
}

/// Refuses a request whose headers break the protocol. The connection closes, since the rest of it cannot be trusted.
fn malformed(shard: &Shard, message: &'static str) -> Response<Body> {
    shard.context().metrics.rejected.of(RejectReason::Headers).inc();
    tracing::debug!(reason = message, "a malformed request was refused");
    let mut response = plain(StatusCode::BAD_REQUEST, message);
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

fn plain(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::new(Bytes::from_static(text.as_bytes())));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
