//! The admin port: the HTTP API for backends and operators, health probes, metrics and the console.
//!
//! `serve` accepts connections and `access` checks the API key. `routes` is the table of all endpoints, from which
//! `openapi` is generated. The endpoints are in `publish`, `sockets`, `rooms`, `edits`, `backup`, `tap`, `operations`,
//! `status` and `rights`. They use the same operations as embedding programs, and reach higher layers through the traits in
//! [`State`].
//!
//! Invariants:
//! - Probes and metrics need no authentication. Everything else needs an API key, or a loopback listener if no key is
//!   configured.
//! - A probe takes no lock and waits for no other thread, so a stuck node reports a failure instead of hanging.
//! - Every error is JSON `{code, message}`. A GET has no side effects, and a cross-origin page cannot cause any.
//! - Cluster-wide requests have a deadline, and their responses list the nodes that did not reply.

mod access;
mod all_peers;
pub(crate) mod backup;
mod body;
mod cluster;
mod drain;
mod edits;
mod openapi;
mod operations;
mod page;
mod parameters;
mod permits;
mod publish;
mod rebalance;
mod refusal;
pub(crate) mod relays;
pub(crate) mod reload;
mod response;
mod rights;
mod rooms;
mod routes;
mod schemas;
mod serve;
mod sockets;
pub(crate) mod status;
mod tap;
pub(crate) mod trace;
pub(crate) mod usage;
mod users;
mod worker_port;
mod workers;
pub(crate) mod zones;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::{Extension, Request, State as Extract};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{MethodFilter, get, on, post};
use tokio::sync::Semaphore;

use crate::{
    links::directory::KnownPeers,
    metrics::{Format, Metrics},
    shard::{context::Context, handler::Node},
    state::{distance, peers::Census},
};

pub(crate) use crate::state::health::{Check, Condition, Health, Report};
pub(crate) use crate::state::shutdown::{DrainReport, DrainState};
use access::Caller;
use access::CallerRole;
pub(crate) use access::Keys;
pub(crate) use cluster::{
    BoxFuture, ClusterInfo, ClusterReport, LinkReport, LinkState, LoadReport, MemberReport, MemberState, OpenReport,
    PlacementReport, SeatsReport,
};
pub(crate) use operations::BootstrapReport;
pub(crate) use rebalance::{NodeMoves, Rebalance, RebalanceReport, RebalanceRequest};
use refusal::ApiError;
pub(crate) use rights::{RevokeReport, RevokeRequest, Rights, RightsReport, RightsRequest};
use routes::CALLS;
pub(crate) use serve::{Balancers, serve};
use status::ProblemSampler;
pub(crate) use tap::TAPS_MAX;
pub(crate) use worker_port::{PeerProbe, WorkerPort};

/// The state shared by the handlers of the admin port.
#[derive(Clone)]
pub(crate) struct State {
    /// Health of this node.
    pub(crate) health: Arc<Health>,
    /// This node's metrics.
    pub(crate) metrics: Arc<Metrics>,
    /// The handle for operations on sockets and rooms.
    pub(crate) node: Node,
    /// The node's shared state and its shards.
    pub(crate) context: Arc<Context>,
    /// The cluster as this node sees it.
    pub(crate) cluster: Arc<dyn ClusterInfo>,
    /// Moves connections between nodes.
    pub(crate) rebalance: Arc<dyn Rebalance>,
    /// The API keys.
    pub(crate) keys: Arc<Keys>,
    /// Permits for concurrent taps (live streams of a room's events), [`TAPS_MAX`] in total.
    pub(crate) taps: Arc<Semaphore>,
    /// Explains access decisions and revokes tokens.
    pub(crate) rights: Arc<dyn Rights>,
    /// Whether the listener is on loopback.
    pub(crate) loopback: bool,
    /// Updates the metrics that are sampled instead of counted. Called before every scrape.
    pub(crate) refresh: Arc<dyn Fn() + Send + Sync>,
    /// Reads the monotonic clock.
    pub(crate) now: fn() -> Instant,
}

type Shared = Arc<State>;

fn router(state: State) -> Router {
    let state = Arc::new(state);
    let guarded = Router::new()
        .merge(page::routes())
        .route("/openapi.json", get(describe))
        .route(workers::LINK_PATH, get(workers::link))
        .merge(api())
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(middleware::from_fn_with_state(state.clone(), access::guard));
    Router::new()
        .route("/livez", get(live))
        .route("/readyz", get(ready))
        .route("/startupz", get(started))
        .route("/metrics", get(metrics).layer(Extension(ProblemSampler::new())))
        .method_not_allowed_fallback(method_not_allowed)
        .merge(guarded)
        .with_state(state)
}

/// Builds a route for each entry of `CALLS`, and the one for emitters.
fn api() -> Router<Shared> {
    let (mut router, bodies) = (Router::new(), body::BodyReader::new());
    for call in CALLS {
        let bodies = bodies.clone();
        // Every method in `CALLS` has a `MethodFilter`, so the fallback is never used.
        let method = MethodFilter::try_from(call.method.clone()).unwrap_or(MethodFilter::GET);
        let answer = move |Extract(state): Extract<Shared>, Extension(role): Extension<CallerRole>, path, request| {
            call.handle(Caller { state, role }, bodies, path, request)
        };
        router = router.route(call.path, on(method, answer));
    }
    let peers = KnownPeers::default();
    let emit = move |Extract(state): Extract<Shared>, request| workers::emitters::emit(state, bodies, peers, request);
    router.route(workers::emitters::PATH, post(emit))
}

fn probe(report: Report) -> Response {
    let status = if report.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, [(header::CACHE_CONTROL, "no-store")], Json(report)).into_response()
}

async fn live(Extract(state): Extract<Shared>) -> Response {
    probe(state.health.live((state.now)()))
}

async fn ready(Extract(state): Extract<Shared>) -> Response {
    let mut report = state.health.ready();
    // Missing nodes are reported but do not affect `ok`, so that a partition cannot take every node out of service.
    let problems = Census::of(&state.context).shortfall().into_iter().chain(state.health.unlinked_workers());
    let problems = problems.chain(state.health.is_distant().then(|| distance::DESCRIPTION.to_owned()));
    if let Some(why) =
        problems.reduce(|all, next| format!("{all}; {next}")).filter(|_| state.health.is(Condition::Joined))
    {
        report.checks.push(Check { name: "peers".to_owned(), ok: false, why: Some(why) });
    }
    if let Some(why) = state.context.withheld.describe().filter(|_| state.health.is(Condition::Listening)) {
        report.checks.push(Check { name: "history".to_owned(), ok: false, why: Some(why) });
    }
    probe(report)
}

async fn started(Extract(state): Extract<Shared>) -> Response {
    probe(state.health.started())
}

async fn metrics(
    Extract(state): Extract<Shared>,
    Extension(problems): Extension<ProblemSampler>,
    headers: HeaderMap,
) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let open_metrics = accepted.contains("application/openmetrics-text");
    let format = if open_metrics { Format::OpenMetrics } else { Format::Prometheus };
    problems.sample(state.clone()).await;
    (state.refresh)();
    ([(header::CONTENT_TYPE, format.content_type())], state.metrics.render(format)).into_response()
}

async fn describe() -> Response {
    Json(openapi::document()).into_response()
}

async fn not_found(request: Request) -> ApiError {
    ApiError::not_found(format!("no such call: {} {}", request.method(), request.uri().path()))
}

async fn method_not_allowed(request: Request) -> ApiError {
    ApiError::method_not_allowed(format!("method {} is not allowed for this path", request.method()))
}
