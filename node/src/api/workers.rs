//! `GET /api/workers/link`, by which a worker links to this node, and `GET /api/workers`, which lists the workers.

pub(super) mod emitters;

use axum::{
    extract::{Request, State as Extract},
    response::{IntoResponse, Response},
};
use http::{StatusCode, header};
use serde_json::{Value, json};

use super::{
    Shared,
    access::{Caller, CallerRole},
    operations::Nothing,
    refusal::ApiError,
    worker_port,
};
use crate::{
    config::Role,
    links::{
        directory::{self, Port, WorkersReport},
        session,
        socket::LinkSocket,
    },
    logging::log_limit::warn_limited,
    metrics::ApiResult,
    policy::refusal::{Code, Refused},
    state::health::Condition,
    worker::{PROTOCOL, REVISION},
};

/// The path of the upgrade.
pub(super) const LINK_PATH: &str = "/api/workers/link";

/// `GET /api/workers`
pub(super) async fn list(caller: Caller, _: Nothing) -> Result<WorkersReport, ApiError> {
    Ok(directory::report(&caller.state.context).await)
}

/// `GET /api/workers/link`
pub(super) async fn link(Extract(state): Extract<Shared>, mut request: Request) -> Response {
    if let Err(refusal) = check(&state, &request) {
        state.metrics.api_requests.of(ApiResult::Refused).inc();
        // Running workers dial every node that starts or stops.
        if check_caller(&state, &request).is_err() || check_running(&state).is_ok() {
            warn_limited!(reason = refusal.message(), "refused a worker's link");
        }
        return refusal.into_response();
    }
    state.metrics.api_requests.of(ApiResult::Answered).inc();
    let port = port_for_caller(&state, &request);
    let (context, upgrade) = (state.context.clone(), hyper::upgrade::on(&mut request));
    state.context.workers.spawn(async move {
        // An error means that the worker disconnected before the response.
        if let Some(socket) = upgrade.await.ok().and_then(LinkSocket::take) {
            session::serve(context, socket, port).await;
        }
    });
    let identity = [("starling-node", state.context.node.0), ("starling-revision", REVISION)];
    (StatusCode::SWITCHING_PROTOCOLS, identity, [(header::CONNECTION, "Upgrade"), (header::UPGRADE, PROTOCOL)])
        .into_response()
}

/// The port of the other nodes that accepts the caller's key.
fn port_for_caller(state: &Shared, request: &Request) -> Port {
    if worker_port::has_key(&state.node, request) { Port::Worker } else { Port::Admin }
}

fn check(state: &Shared, request: &Request) -> Result<(), ApiError> {
    check_caller(state, request)?;
    if request.headers().get(header::UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        return Err(ApiError::bad_request(format!("this node supports only the header Upgrade: {PROTOCOL}")));
    }
    check_running(state)
}

fn check_caller(state: &Shared, request: &Request) -> Result<(), ApiError> {
    request.extensions().get().copied().unwrap_or(CallerRole::NONE).require(Role::Worker)?;
    if !state.context.settings().config.workers.enabled {
        return Err(ApiError::conflict("this node accepts no workers: set workers.enabled = true"));
    }
    Ok(())
}

fn check_running(state: &Shared) -> Result<(), ApiError> {
    let context = &state.context;
    if !state.health.is(Condition::Listening) {
        return Err(Refused::new(Code::Overloaded, "this node is starting").into());
    }
    if context.workers.closing().is_cancelled() {
        return Err(Refused::new(Code::Draining, "this node is shutting down").into());
    }
    Ok(())
}

/// The OpenAPI operation of the upgrade. `refusal` is the schema of an error.
pub(super) fn link_operation(refusal: &impl serde::Serialize) -> Value {
    json!({
        "operationId": "link",
        "summary": "Upgrades the connection to a worker link, as docs/reference/worker-protocol.md specifies.",
        "security": [{"key": ["worker"]}],
        "parameters": [{"name": "Upgrade", "in": "header", "required": true, "schema": {"const": PROTOCOL}}],
        "responses": {
            "101": {"description": "The connection now carries the worker protocol."},
            "default": {"description": "The link is refused.", "content": {"application/json": {"schema": refusal}}},
        },
    })
}
