//! Forwards the requests that the node does not serve to the application: to `server.upstream`, or with
//! `workers.serve_http` to a worker.
//!
//! `headers` rewrites both heads, `target` delivers the request, `upload` streams its body, and `tunnel` relays a
//! WebSocket. `download` streams the response, and `timeouts` has the time limits. `keys` finds the keys of
//! `workers.route_by`, `address` the port of a worker, and `relay` reaches one of another instance.
//! `recording` serves `starling check`.
//!
//! Invariants:
//! - Bodies are streamed with backpressure. One that breaks off never looks complete to its receiver.
//! - A connection becomes a tunnel only if the client has requested a WebSocket and the application has accepted it.
//! - Without `server.upstream_pool`, a connection to the application serves only one client's connection.
//! - A response has no time limit, because it may be a long poll or an event stream. It ends when its client leaves.

mod address;
mod download;
mod headers;
mod keys;
mod recording;
pub(crate) mod relay;
mod target;
mod timeouts;
mod tunnel;
mod upload;

use std::{
    io,
    os::fd::{AsFd, AsRawFd},
    rc::Rc,
};

use http::{Method, Request, Response, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prometheus_client::metrics::gauge::Gauge;

use self::{
    keys::RequestKeys,
    recording::Recording,
    target::{Delivered, Target, Undelivered},
};
pub(super) use self::{
    target::Connections,
    timeouts::{IdleLimits, suit_pages},
    tunnel::Tunnel,
};
use super::{
    remote_addr::{ClientInfo, RemoteAddr},
    reserve::{Reserve, Verdict},
    websocket::is_upgrade,
};
use crate::{
    config::NodeConfig,
    logging::log_limit::warn_limited,
    metrics::UpstreamResult,
    net::http_client::{
        HttpError,
        streaming::{Origin, Stream},
    },
    runtime::{clock, pressure::Level},
    shard::Shard,
    state::{NodeState, admission::AdmissionError},
};

/// The status and the text for a client that gets no response from the application.
type Failure = (StatusCode, &'static str);

/// The result of a request that the application has received.
pub(super) enum Forwarded {
    /// After a 101, the caller must run the tunnel.
    Response(Response<Stream>, Option<Tunnel>),
    /// The application has closed its connection without a response, and the caller must do the same.
    Closed,
}

/// One shard's access to the application.
pub(super) struct Upstream {
    target: Target,
    reserve: Reserve,
}

impl Upstream {
    /// `origin` is that of `server.upstream`. Returns `None` if the node forwards no requests.
    pub(super) fn new(origin: Option<&Origin>, config: &NodeConfig, reserve: Reserve) -> Option<Upstream> {
        let target = match origin {
            Some(origin) => Target::fixed(origin),
            None if config.workers.serve_http => {
                Target::workers().inspect_err(|error| tracing::error!(error, "workers.serve_http is off")).ok()?
            }
            None => return None,
        };
        Some(Upstream { target, reserve })
    }

    /// The connections for the requests of one client's connection. An unchanged request states when its connection
    /// closes, so it never uses the pool.
    pub(super) fn connections(&self, config: &NodeConfig, remote: RemoteAddr) -> Connections {
        if config.server.upstream_pool && remote.ends.is_none() {
            self.target.shared_connections()
        } else {
            self.target.own_connections(remote.ends.is_some())
        }
    }

    pub(super) async fn forward(
        &self,
        shard: &Rc<Shard>,
        remote: RemoteAddr,
        connections: &Connections,
        mut request: Request<Incoming>,
    ) -> Result<Forwarded, Failure> {
        let node: &NodeState = shard.context();
        let (settings, metrics) = (node.settings().clone(), &node.metrics);
        self.admit(node, remote, connections, &request).map_err(|failure| refused(node, failure))?;
        let open = Open::count(&metrics.upstream_open_requests);
        let is_websocket =
            request.method() == Method::GET && request.version() == Version::HTTP_11 && is_upgrade(request.headers());
        let upgrade = is_websocket.then(|| hyper::upgrade::on(&mut request));
        let (mut head, body) = request.into_parts();
        let visitor = ClientInfo::of(remote, &head.headers, &settings.config.server.trusted_proxies);
        let is_last = !is_websocket && headers::is_last(head.version, &head.headers);
        let (mut body, upload_failure) = upload::watch(body, timeouts::upload_pause(&settings.config));
        let keys = if settings.config.workers.has_keys() && settings.config.workers.serve_http {
            Box::pin(RequestKeys::of(shard, &mut head, &mut body, is_websocket)).await
        } else {
            RequestKeys::default()
        };
        let recording = Recording::begin(node, &mut head, &mut body);
        headers::rewrite_request(&mut head, &visitor, &settings.config, is_websocket);
        if is_last && !connections.is_shared() && visitor.ends().is_none() {
            // The application then closes first, so that TIME_WAIT does not use up the node's ports.
            headers::set_last(&mut head.headers);
        }
        let sent = self.target.deliver(shard, &visitor, connections, &keys, Request::from_parts(head, body)).await;
        let Delivered { mut response, mut worker, claim } = match sent {
            Ok(delivered) => delivered,
            Err(error) => {
                if let Some(failure) = upload_failure.and_then(|mut reason| reason.try_recv().ok()) {
                    return Err(refused(node, failure));
                }
                let failure = failed(node, &error);
                let is_closed = matches!(error, Undelivered::Http(HttpError::Broken(_)));
                return if is_closed && settings.config.has_application() {
                    Ok(Forwarded::Closed)
                } else {
                    Err(failure)
                };
            }
        };
        // A stopping worker waits for its responses, but an event stream never ends, and its client reconnects.
        let kind = response.headers().get(header::CONTENT_TYPE);
        worker.take_if(|_| kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream")));
        let tunnel = if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let client = upgrade.ok_or_else(|| failed(node, &"it replied 101 to a request for no upgrade"))?;
            Some(Tunnel::new(
                client,
                hyper::upgrade::on(&mut response),
                Open::count(&metrics.upstream_websockets),
                claim,
            ))
        } else {
            None
        };
        metrics.upstream_requests.of(UpstreamResult::Answered).inc();
        headers::rewrite_response(&mut response, remote.ends.is_some(), tunnel.is_some());
        let sender = worker.as_ref().filter(|_| keys.reads_response()).map(|(link, _)| link.clone());
        let broken = move |error: io::Error| {
            // The body owns the guards, so the request counts as open until its end.
            let _ = (&open, &worker);
            warn_limited!(%error, "a response of the application broke off");
            error
        };
        let mut response = response.map(|body| body.map_err(broken).boxed_unsync());
        if let Some(recording) = recording {
            recording.watch_response(&mut response);
        }
        if let Some(link) = sender {
            Box::pin(keys.take_from(shard, &link, &mut response)).await;
        }
        Ok(Forwarded::Response(response, tunnel))
    }

    fn admit(
        &self,
        node: &NodeState,
        remote: RemoteAddr,
        connections: &Connections,
        request: &Request<Incoming>,
    ) -> Result<(), Failure> {
        if request.method() == Method::CONNECT || !request.uri().path().starts_with('/') {
            return Err((StatusCode::BAD_REQUEST, "only requests for a path are forwarded\n"));
        }
        if remote.ends.is_none() && headers::is_looping(request.headers()) {
            return Err((StatusCode::LOOP_DETECTED, "server.upstream leads back to a node\n"));
        }
        let open = node.metrics.upstream_open_requests.get() + node.metrics.upstream_websockets.get();
        let shortage = if open.unsigned_abs() >= node.settings().config.limits.connections as u64 {
            AdmissionError::Full
        } else if node.pressure.level() >= Level::Newcomers {
            AdmissionError::Memory
        } else if !connections.has_idle() && !self.make_room_for_connection(node) {
            AdmissionError::Descriptors
        } else {
            return Ok(());
        };
        Err((StatusCode::SERVICE_UNAVAILABLE, shortage.response().1))
    }

    /// Sheds connections if descriptors are scarce. Returns whether a new one would leave the node's reserve alone.
    fn make_room_for_connection(&self, node: &NodeState) -> bool {
        // A duplicate shows the lowest free descriptor.
        let duplicate = io::stderr().as_fd().try_clone_to_owned();
        let lowest = duplicate.map_or(u64::MAX, |it| it.as_raw_fd().unsigned_abs().into());
        if self.reserve.is_near(lowest) {
            node.free_descriptors(clock::now());
        }
        self.reserve.verdict(lowest) == Verdict::Serve
    }
}

fn refused(node: &NodeState, failure: Failure) -> Failure {
    node.metrics.upstream_requests.of(UpstreamResult::Refused).inc();
    warn_limited!(reason = failure.1.trim_end(), "refused a request for the application");
    failure
}

fn failed(node: &NodeState, error: &dyn std::fmt::Display) -> Failure {
    node.metrics.upstream_requests.of(UpstreamResult::Failed).inc();
    warn_limited!(%error, "a forwarded request failed; is the application running?");
    (StatusCode::BAD_GATEWAY, "the application did not respond\n")
}

/// Holds one unit of a gauge until it is dropped.
struct Open(Gauge);

impl Open {
    fn count(gauge: &Gauge) -> Open {
        gauge.inc();
        Open(gauge.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}
