//! Serves HTTP/1.1 on one connection of the client port, and passes each request to the node or to the upstream.

use std::{
    cell::{Cell, OnceCell},
    future::pending,
    pin::pin,
    rc::Rc,
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Either};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::sleep,
};

use super::{
    assets::Assets,
    cors::{self, grants::Grants},
    delegation::Delegation,
    engine_io, malformed, plain,
    raw_url::Escaping,
    refusals::{self, Stray},
    remote_addr::{ClientInfo, RemoteAddr},
    site,
    transport::Body,
    upstream::{Connections, Forwarded, IdleLimits, Tunnel, Upstream},
    websocket::has_item,
    worker_handshake::Outcome,
};
use crate::{
    metrics::RejectReason,
    net::{http_client::streaming::Stream, http_syntax},
    runtime::clock,
    shard::Shard,
    state::admission::{AdmissionError, HttpPermit},
};

/// The smallest header buffer that hyper accepts.
const HEADER_BYTES_MIN: usize = 8 * 1024;

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");

/// What a shard serves besides Engine.IO.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) assets: &'a Assets,
    pub(super) grants: &'a Grants,
    pub(super) upstream: Option<&'a Upstream>,
}

/// The state of one client's connection.
struct Visit {
    remote: RemoteAddr,
    /// Set at its first page.
    connections: OnceCell<Connections>,
    /// Set if the upstream accepts a request as a WebSocket.
    tunnel: Cell<Option<Tunnel>>,
}

/// Serves the requests of one connection. `waited` is the part of the header timeout that has already elapsed.
pub(super) async fn serve(
    shard: Rc<Shard>,
    site: Site<'_>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    remote: RemoteAddr,
    permit: &HttpPermit,
    waited: Duration,
) {
    let settings = shard.context().settings().clone();
    let limits = &settings.config.limits;
    let idle = IdleLimits::of(&settings.config, remote.address, site.upstream.is_some(), waited);
    let keep_alive = &HeaderValue::try_from(format!("timeout={}", idle.stated.as_secs())).ok();
    let (served, visit) = (Cell::new(false), &Visit { remote, connections: OnceCell::new(), tunnel: Cell::new(None) });
    let service = service_fn(|request: Request<Incoming>| {
        served.set(true);
        let shard = shard.clone();
        async move {
            let is_last = asks_to_close(request.headers());
            let admitted = permit.admit_request(clock::now());
            let mut response = match admitted {
                Ok(_) => handle_request(&shard, site, visit, request).await.ok_or("the application has closed it")?,
                Err(why) => refuse(&shard, remote, why).map(Either::Left),
            };
            let node = shard.context();
            let is_last = is_last
                || (response.status().is_server_error() && node.application.bypasses_node(&node.settings().config));
            // Close the connection during shutdown, so that the client's next request can reach another node.
            let stays_open = !is_last && !asks_to_close(response.headers()) && shard.context().shutdown.is_accepting();
            announce_reuse(&mut response, keep_alive.as_ref().filter(|_| stays_open));
            Ok::<_, &str>(response.map(|body| holding(body, admitted)))
        }
    });
    let head_max = limits.header_bytes.bytes().max(HEADER_BYTES_MIN);
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(idle.later)
        .preserve_header_case(remote.ends.is_some())
        .max_headers(limits.headers)
        .max_buf_size(head_max);
    let stays_silent = async {
        sleep(idle.first).await;
        if served.get() {
            pending::<()>().await;
        }
    };
    let result = {
        let old_head_max = settings.config.has_application().then_some(head_max);
        let mut connection =
            pin!(http.serve_connection(TokioIo::new(Escaping::new(stream, old_head_max)), service).with_upgrades());
        tokio::select! {
            biased;
            result = &mut connection => result,
            () = stays_silent, if idle.first < idle.later => {
                return refusals::note_limit(shard.context(), remote.address, RejectReason::Headers);
            }
            () = must_close(&shard, permit, &served) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    if let Err(error) = result {
        // Closing an idle keep-alive connection does not count as a rejection.
        if error.is_parse() || (error.is_timeout() && !served.get()) {
            refusals::note_limit(shard.context(), remote.address, RejectReason::Headers);
        }
        tracing::debug!(%error, "a client's HTTP connection ended");
    }
    // The tunnel runs in this task, which holds the permit of the client's address.
    if let Some(tunnel) = visit.tunnel.take() {
        let _open = permit.admit_request(clock::now());
        Box::pin(tunnel.run()).await;
    }
}

/// Completes when the connection must end after its present response.
async fn must_close(shard: &Shard, permit: &HttpPermit, served: &Cell<bool>) {
    let is_supervisor = shard.context().settings().config.has_application();
    let reuse_ended = async {
        shard.context().shutdown.reuse_ended().cancelled().await;
        // A new connection still gets one response.
        if !served.get() {
            pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = reuse_ended, if is_supervisor => {}
        () = shard.context().shutdown.port_closed().cancelled(), if is_supervisor => {}
        () = permit.connection().closing() => {}
    }
}

/// Makes a body keep `guard` until its end.
fn holding<B: hyper::body::Body, G>(body: B, guard: G) -> impl hyper::body::Body<Data = B::Data, Error = B::Error> {
    body.map_err(move |error| {
        let _ = &guard;
        error
    })
}

fn refuse(shard: &Rc<Shard>, remote: RemoteAddr, why: AdmissionError) -> Response<Body> {
    let mut response = engine_io::refusal_response(shard, remote.address.into(), why);
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Handles one request. `None` closes the connection without a response, as the application has done or would have done.
async fn handle_request(
    shard: &Rc<Shard>,
    site: Site<'_>,
    visit: &Visit,
    mut request: Request<Incoming>,
) -> Option<Response<Either<Body, Stream>>> {
    let (context, remote) = (shard.context(), visit.remote);
    let settings = context.settings().clone();
    let checked = if settings.config.has_application() {
        http_syntax::check_for_application(&request, remote.ends.is_some())
    } else {
        http_syntax::check(&request)
    };
    if let Err(message) = checked {
        return Some(malformed(shard, message).map(Either::Left));
    }
    let origin = request.headers().get(header::ORIGIN).cloned();
    let own = |mut response: Response<Body>| {
        cors::allow(&settings.config.server.allowed_origins, origin.as_ref(), response.headers_mut());
        Some(response.map(Either::Left))
    };
    if let Some(response) = site::respond(context, site.assets, &request) {
        return own(response);
    }
    let delegation = Delegation::of(context, &request, site.upstream.is_some());
    if let Some(delegation) = delegation {
        match engine_io::handle(shard, site.grants, remote, delegation, request).await {
            Ok(response) if matches!(response.extensions().get(), Some(Outcome::Closed)) => return None,
            Ok(response) => return Some(response.map(Either::Left)),
            Err(page) => request = *page,
        }
    }
    let trusted = &settings.config.server.trusted_proxies;
    let stray = Stray::of(&request, || refusals::subject(&ClientInfo::of(remote, request.headers(), trusted)))
        .filter(|_| delegation.is_none_or(|delegation| delegation.other_path));
    let forwarded = match site.upstream {
        Some(upstream) => {
            let connections = visit.connections.get_or_init(|| upstream.connections(&settings.config, remote));
            context.reloads.count_if_abandoned(Box::pin(upstream.forward(shard, remote, connections, request))).await
        }
        None => Err((StatusCode::NOT_FOUND, "nothing is served at this path\n")),
    };
    let response = match forwarded {
        Ok(Forwarded::Closed) => {
            if let Some(stray) = stray {
                stray.record(context);
            }
            context.reloads.note_failed_request();
            return None;
        }
        Ok(Forwarded::Response(response, upgraded)) => {
            visit.tunnel.set(upgraded);
            response.map(Either::Right)
        }
        Err((StatusCode::BAD_GATEWAY, _)) if settings.config.has_application() && !context.shutdown.is_accepting() => {
            return None;
        }
        // A balancer repeats the request on a new connection, which reaches the stock server.
        Err((StatusCode::BAD_GATEWAY, _)) if context.application.bypasses_node(&settings.config) => {
            context.reloads.note_failed_request();
            return None;
        }
        Err((status, text)) => own(plain(status, text))?,
    };
    if response.status().is_server_error() {
        context.reloads.note_failed_request();
    }
    if let Some(stray) = stray {
        stray.check(context, &response);
    }
    Some(response)
}

fn asks_to_close(headers: &HeaderMap) -> bool {
    has_item(headers, header::CONNECTION, "close")
}

/// States in a response how long the connection may stay idle, or with `None` that it closes. A client can then close
/// an idle connection first, instead of sending a request just as this node closes it.
fn announce_reuse<B>(response: &mut Response<B>, keep_alive: Option<&HeaderValue>) {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }
    match keep_alive {
        Some(timeout) => response.headers_mut().insert(KEEP_ALIVE, timeout.clone()),
        None => response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close")),
    };
}
