//! `GET /api/workers/link`, by which a worker links to this node, and `GET /api/workers`, which lists the workers.
//!
//! | Module | Job |
//! |---|---|
//! | `socket` | The connection, with or without TLS |
//! | `session` | One link from `HELLO` to its end |
//! | `transport` | Reads and writes a link's frames, on the thread of a shard |
//! | `dispatch` | Handles each command, or routes it to the shards |
//! | `batches` | Collects the commands for each shard that they concern |
//! | `unapplied` | The batches that a shard has not applied yet, and their rooms |
//! | `budget` | Bounds what a link has in progress |
//! | `journaling` | Numbers a link's commands, and writes them to the journal |
//! | `edits`, `queries` | Run the requests that concern no single shard |
//! | `presence_use` | Remembers that the application handles `online` and `offline` |
//! | `vetting` | Decides which workers serve clients |
//! | `readiness` | Keeps clients away from a node that some workers have not reached |
//! | `reach` | Reports the instances that some workers cannot reach |
//! | `machines` | Ends the links of workers whose machine is gone |
//! | `absence` | Fetches from other nodes what a worker without a link has not sent to this one |
//! | `directory` | The admin addresses and the workers of all nodes |
//! | `emitters` | `POST /api/workers/emit`, for processes without clients |
//! | `exporting` | Passes a link's commands to the Redis bridge |

pub(crate) mod absence;
mod batches;
mod budget;
pub(crate) mod directory;
mod dispatch;
mod edits;
pub(crate) mod emitters;
mod exporting;
mod faults;
mod journaling;
pub(crate) mod machines;
pub(crate) mod presence_use;
mod queries;
pub(crate) mod reach;
pub(crate) mod readiness;
mod session;
#[cfg(test)]
pub(crate) mod simulated;
mod socket;
mod transport;
mod unapplied;
pub(crate) mod vetting;

use axum::{
    extract::{Request, State as Extract},
    response::{IntoResponse, Response},
};
use http::{StatusCode, header};
use serde_json::{Value, json};

use self::{
    directory::{Port, WorkersReport},
    socket::LinkSocket,
};
use super::{
    Shared,
    access::{Caller, CallerRole},
    operations::Nothing,
    refusal::ApiError,
};
use crate::{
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
    Ok(directory::report(caller.state.node.context()).await)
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
    let port = Port::for_caller(&state.node, &request);
    let (node, upgrade) = (state.node.clone(), hyper::upgrade::on(&mut request));
    state.node.context().workers.spawn(async move {
        // An error means that the worker disconnected before the response.
        if let Some(socket) = upgrade.await.ok().and_then(LinkSocket::take) {
            session::serve(node, socket, port).await;
        }
    });
    let identity = [("starling-node", state.node.context().node.0), ("starling-revision", REVISION)];
    (StatusCode::SWITCHING_PROTOCOLS, identity, [(header::CONNECTION, "Upgrade"), (header::UPGRADE, PROTOCOL)])
        .into_response()
}

fn check(state: &Shared, request: &Request) -> Result<(), ApiError> {
    check_caller(state, request)?;
    if request.headers().get(header::UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        return Err(ApiError::bad_request(format!("this node supports only the header Upgrade: {PROTOCOL}")));
    }
    check_running(state)
}

fn check_caller(state: &Shared, request: &Request) -> Result<(), ApiError> {
    request.extensions().get().copied().unwrap_or(CallerRole::NONE).require_worker()?;
    if !state.node.context().settings().config.workers.enabled {
        return Err(ApiError::conflict("this node accepts no workers: set workers.enabled = true"));
    }
    Ok(())
}

fn check_running(state: &Shared) -> Result<(), ApiError> {
    let context = state.node.context();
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
