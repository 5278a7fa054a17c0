//! Serves HTTP/1.1 on one connection of the client port, and passes each request to the node or to the upstream.

use std::{cell::Cell, convert::Infallible, rc::Rc, time::Duration};

use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Either;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    assets::Assets,
    cors, handle_engine_io, malformed, plain,
    remote_addr::RemoteAddr,
    site,
    transport::Body,
    upstream::{Tunnel, Upstream},
};
use crate::{
    metrics::RejectReason,
    net::{http_client::streaming::Stream, http_syntax},
    shard::Shard,
};

/// The smallest header buffer that hyper accepts.
const HEADER_BYTES_MIN: usize = 8 * 1024;

/// What a shard serves besides Engine.IO.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) assets: &'a Assets,
    pub(super) upstream: Option<&'a Upstream>,
}

/// Serves the requests of one connection. `waited` is the part of the header timeout that has already elapsed.
pub(super) async fn serve(
    shard: Rc<Shard>,
    site: Site<'_>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    remote: RemoteAddr,
    waited: Duration,
) {
    let settings = shard.context().settings().clone();
    let limits = &settings.config.limits;
    // hyper's header timeout also covers the idle time between requests. A trusted proxy gets `keep_alive` instead, so
    // that the proxy, not this node, closes an idle connection.
    let is_proxy = settings.config.server.trusted_proxies.contains(remote.address);
    let idle_timeout = if is_proxy { limits.keep_alive } else { limits.header_timeout };
    let (served, tunnel) = (Cell::new(false), &Cell::new(None));
    let service = service_fn(|request| {
        served.set(true);
        let shard = shard.clone();
        async move { Ok::<_, Infallible>(handle_request(&shard, site, remote, request, tunnel).await) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(idle_timeout.saturating_sub(waited))
        .max_headers(limits.headers)
        .max_buf_size(limits.header_bytes.bytes().max(HEADER_BYTES_MIN));
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).with_upgrades().await {
        // Closing an idle keep-alive connection does not count as a rejection.
        if error.is_parse() || (error.is_timeout() && !served.get()) {
            shard.context().metrics.rejected.of(RejectReason::Headers).inc();
        }
        tracing::debug!(%error, "a client's HTTP connection ended");
    }
    // The tunnel runs in this task, which holds the permit of the client's address.
    if let Some(tunnel) = tunnel.take() {
        Box::pin(tunnel.run()).await;
    }
}

/// Handles one request. Sets `tunnel` if the upstream accepts it as a WebSocket.
async fn handle_request(
    shard: &Rc<Shard>,
    site: Site<'_>,
    remote: RemoteAddr,
    request: Request<Incoming>,
    tunnel: &Cell<Option<Tunnel>>,
) -> Response<Either<Body, Stream>> {
    if let Err(message) = http_syntax::check(&request) {
        return malformed(shard, message).map(Either::Left);
    }
    let context = shard.context();
    let settings = context.settings().clone();
    let (origin, path) = (request.headers().get(header::ORIGIN).cloned(), &settings.config.socketio.path);
    let own = |mut response: Response<Body>| {
        cors::allow(&settings.config.server.allowed_origins, origin.as_ref(), response.headers_mut());
        response.map(Either::Left)
    };
    let mut response = if let Some(response) = site::respond(context, site.assets, &request) {
        own(response)
    } else if let Some(upstream) = site.upstream.filter(|_| site::is_for_application(request.uri(), path)) {
        match Box::pin(upstream.forward(context, remote, request)).await {
            Ok((response, upgraded)) => {
                tunnel.set(upgraded);
                response.map(Either::Right)
            }
            Err((status, text)) => own(plain(status, text)),
        }
    } else if site::is_same_path(request.uri().path(), path) {
        own(handle_engine_io(shard, remote, request).await)
    } else {
        own(plain(StatusCode::NOT_FOUND, "nothing is served at this path\n"))
    };
    // Close the connection during shutdown, so that the client's next request can reach another node.
    if !context.shutdown.is_accepting() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
