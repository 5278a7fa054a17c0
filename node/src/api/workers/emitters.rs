//! `POST /api/workers/emit`, by which a process without clients broadcasts through one node.

use std::time::Duration;

use axum::{
    Json,
    extract::Request,
    response::{IntoResponse, Response},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    api::{Shared, body::BodyReader, refusal::ApiError},
    links::{
        directory::{self, KnownPeers},
        emitters,
    },
    logging::log_limit::warn_limited,
    metrics::ApiResult,
    policy::refusal::{Code, Refused},
    worker::{
        command::Command,
        emitted::{self, BatchId, Input, Submission},
    },
};

pub(in crate::api) const PATH: &str = "/api/workers/emit";
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
struct Parameters {
    emitter: u64,
    batch: u64,
    /// The batch may have reached a node before.
    #[serde(default)]
    retry: bool,
}

#[derive(Serialize)]
struct Receipt {
    problems: Vec<String>,
    /// The admin addresses of the other nodes, for an emitter that is new or has had a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<Vec<directory::Address>>,
}

/// `POST /api/workers/emit`
pub(in crate::api) async fn emit(state: Shared, bodies: BodyReader, peers: KnownPeers, request: Request) -> Response {
    let result = accept(&state, &bodies, &peers, request).await;
    if let Err(refusal) = &result {
        warn_limited!(reason = refusal.message(), "refused an emitter's batch");
    }
    state.metrics.api_requests.of(if result.is_ok() { ApiResult::Answered } else { ApiResult::Refused }).inc();
    result.map(Json).into_response()
}

async fn accept(
    state: &Shared,
    bodies: &BodyReader,
    peers: &KnownPeers,
    request: Request,
) -> Result<Receipt, ApiError> {
    super::check_caller(state, &request)?;
    super::check_running(state)?;
    let context = &state.context;
    let Parameters { emitter, batch, retry } = serde_urlencoded::from_str(request.uri().query().unwrap_or_default())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let port = super::port_for_caller(state, &request);
    let (frames, _permit) = bodies.read(request.into_body(), state.node.max_payload()).await?;
    let operations = emitted::operations(&frames).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let is_for_workers = operations.iter().any(|(command, _)| matches!(command, Command::Relay { .. }));
    if let Some(why) = state.health.waiting().or_else(|| state.health.missing_workers().filter(|_| is_for_workers)) {
        return Err(Refused::new(Code::Overloaded, why).into());
    }
    let id = BatchId { emitter, number: batch };
    let place = if retry { emitters::find(context, id).await } else { None };
    let (done, outcome) = oneshot::channel();
    context.workers.emitted().send(Input::Emitter(Submission { id, place, frames, operations, done }));
    let problems =
        timeout(TIMEOUT, outcome).await.map_err(|_| ApiError::timeout("timed out; send the batch again"))?.map_err(
            |_| Refused::new(Code::Overloaded, "this node is busy, distant or shutting down; send the batch again"),
        )?;
    let mut nodes = None;
    if retry || batch == 1 {
        nodes = Some(peers.addresses(context, port).await);
    }
    Ok(Receipt { problems, nodes })
}

/// The OpenAPI operation. `refusal` is the schema of an error.
pub(in crate::api) fn operation(refusal: &impl Serialize) -> Value {
    let query =
        |name, kind, required| json!({"name": name, "in": "query", "required": required, "schema": {"type": kind}});
    let strings = json!({"type": "array", "items": {"type": "string"}});
    let receipt = json!({"type": "object", "required": ["problems"], "properties": {"problems": strings, "nodes": {"type": "array"}}});
    json!({
        "operationId": "emitter",
        "summary": "Applies an emitter's batch of frames, as docs/reference/worker-protocol.md specifies.",
        "security": [{"key": ["worker"]}],
        "parameters": [query("emitter", "integer", true), query("batch", "integer", true), query("retry", "boolean", false)],
        "requestBody": {"content": {"application/octet-stream": {}}},
        "responses": {
            "200": {"description": "The batch has taken effect.", "content": {"application/json": {"schema": receipt}}},
            "default": {"description": "The batch is refused.", "content": {"application/json": {"schema": refusal}}},
        },
    })
}
