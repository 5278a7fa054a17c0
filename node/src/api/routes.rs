//! The table of HTTP API endpoints. Routing, role checks, the OpenAPI document and batches all derive from it.
//!
//! Invariants:
//! - Only endpoints in the table are served.
//! - Parameters are parsed and validated before a call has any effect.
//! - Every call has a timeout. After a timeout, it is unknown whether the call took effect.

mod batch;

use std::{fmt::Display, time::Duration};

use axum::{
    body::Bytes,
    extract::{RawPathParams, Request},
    http::Method,
    response::{IntoResponse, Response},
};
use schemars::{JsonSchema, Schema};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::{
    BoxFuture,
    access::Caller,
    backup,
    body::BodyReader,
    drain, edits, operations, publish,
    refusal::ApiError,
    reload,
    response::{ApiResponse, ResponseBody},
    rights, rooms,
    schemas::Schemas,
    sockets, status, tap, trace, usage, users, workers,
};
use crate::{
    config::{Role, nearest},
    files::key_file::BOM,
    metrics::ApiResult,
    shard::handler::{Code, Refused},
};

/// The overall timeout of an API call. It is a backstop: each call has a shorter timeout of its own.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);

/// The calls that need no shard, and so work while the node waits for its peers.
const SERVED_WHILE_WAITING: [&str; 6] = ["status", "cluster", "bootstrap", "workers", "draining", "drain"];

/// The calls that the key of a worker may make too. Emitters use them.
const OPEN_TO_WORKERS: [&str; 2] = ["count", "users"];

/// The admin calls that a command repeats many times, after a first call that is logged.
const UNLOGGED: [&str; 3] = ["scan", "restore", "reloading"];

/// One endpoint of the HTTP API.
pub(super) struct Call {
    /// The call's name in a batch and in the OpenAPI document.
    pub(super) name: &'static str,
    pub(super) method: Method,
    /// The URL path, with `{name}` for each path parameter.
    pub(super) path: &'static str,
    /// The role that the caller's key needs.
    pub(super) role: Role,
    /// A one-sentence summary for the OpenAPI document.
    pub(super) summary: &'static str,
    pub(super) shapes: fn(&mut Schemas) -> CallSchemas,
    run: fn(Caller, RawParams) -> BoxFuture<'static, Result<ResponseBody, ApiError>>,
}

/// The JSON schemas of a call's parameters and response.
pub(super) struct CallSchemas {
    pub(super) request: Schema,
    pub(super) response: Schema,
    /// The response's `Content-Type`.
    pub(super) content_type: &'static str,
}

/// A call's unparsed parameters.
pub(super) enum RawParams {
    Json(Bytes),
    /// The path and query parameters, as one URL-encoded form.
    Form(String),
}

macro_rules! calls {
    ($($method:ident $path:literal $name:literal $role:ident $run:path: $summary:literal;)*) => {
        /// All endpoints of the HTTP API.
        pub(super) const CALLS: &[Call] = &[$(Call {
            name: $name,
            method: Method::$method,
            path: $path,
            role: Role::$role,
            summary: $summary,
            shapes: |schemas| shapes(schemas, $run),
            run: |caller, given| Box::pin(run(caller, given, $run)),
        },)*];
    };
}

calls! {
    POST "/api/publish" "publish" Publish publish::publish: "Publishes an event to one or more rooms, or to a whole namespace.";
    POST "/api/emit" "emit" Publish publish::emit: "Sends an event to one socket or to all sockets of a user, and optionally collects their acks.";
    POST "/api/batch" "batch" Read batch::batch: "Runs several calls in order. Each call needs its usual role.";
    POST "/api/join" "join" Admin sockets::join: "Adds sockets to rooms.";
    POST "/api/leave" "leave" Admin sockets::leave: "Removes sockets from rooms.";
    POST "/api/disconnect" "disconnect" Admin sockets::disconnect: "Disconnects sockets.";
    GET "/api/sockets" "sockets" Read sockets::sockets: "Lists sockets.";
    GET "/api/count" "count" Read users::count: "Counts the sockets and the users in a room or a namespace.";
    GET "/api/users" "users" Read users::users: "Lists the users in a room or a namespace.";
    GET "/api/rooms" "rooms" Read rooms::rooms: "Lists the rooms that have members.";
    GET "/api/rooms/{room}" "room" Read rooms::room: "Describes a room: its members, its position and the nodes that store it.";
    GET "/api/rooms/{room}/history" "history" Read rooms::history: "Reads a room's history.";
    DELETE "/api/rooms/{room}/history" "forget" Admin rooms::forget: "Deletes a room's history. The room starts a new epoch.";
    POST "/api/history/remove" "remove" Admin edits::remove: "Removes one message from a room's history.";
    POST "/api/history/replace" "replace" Admin edits::replace: "Replaces the event and the arguments of one message in a room's history.";
    POST "/api/history/erase" "erase" Admin rooms::erase: "Deletes the history of a room, or the stored broadcasts to a whole namespace.";
    GET "/api/history/slots" "slots" Admin backup::slots: "Lists the slots that may have history, for a backup.";
    POST "/api/history/scan" "scan" Admin backup::scan: "Reads a page of a slot's stored messages, for a backup.";
    POST "/api/history/restore" "restore" Admin backup::restore: "Adds messages from a backup to a slot.";
    GET "/api/rooms/{room}/presence" "presence" Read rooms::presence: "Lists a room's presence entries.";
    GET "/api/rooms/{room}/tap" "tap" Read tap::tap: "Streams a room's events live, as one line of JSON per event.";
    GET "/api/trace" "trace" Read trace::trace: "Lists the recent connects, refusals, upgrades, moves and closes on all nodes.";
    GET "/api/trace/follow" "follow" Read trace::follow: "Streams what happens to connections live, as one line of JSON per entry.";
    GET "/api/status" "status" Read status::status: "Lists the problems of the cluster, with its nodes and workers.";
    GET "/api/cluster" "cluster" Read operations::cluster: "Reports the state of the cluster.";
    POST "/api/cluster/bootstrap" "bootstrap" Admin operations::bootstrap:
        "Makes a node that waits for its peers serve without them, and show the old events that it withholds.";
    GET "/api/workers" "workers" Read workers::list:
        "Lists the workers that are linked to each node.";
    GET "/api/events" "events" Read usage::events::events: "Reports counts, bytes and times by event name.";
    GET "/api/activity" "activity" Read usage::activity::activity:
        "Reports connections, events and closes over the last hour.";
    GET "/api/drain" "draining" Read drain::draining: "Reports the progress of this node's graceful shutdown.";
    POST "/api/drain" "drain" Admin drain::drain: "Starts a graceful shutdown of this node, as SIGTERM does, but without lingering.";
    GET "/api/reload" "reloading" Admin reload::reloading: "Reports the progress of a reload of the application.";
    POST "/api/reload" "reload" Admin reload::reload: "Replaces the processes of the application of `starling start`.";
    GET "/api/lingering" "lingering" Read reload::lingering: "Lists the processes of this instance that finish their clients.";
    POST "/api/lingering/finish" "finish" Admin reload::finish: "Stops the lingering processes of this instance.";
    GET "/api/rebalance" "rebalancing" Read operations::rebalancing: "Reports the progress of connection rebalancing.";
    POST "/api/rebalance" "rebalance" Admin operations::rebalance: "Moves connections from nodes with more than their share to the others.";
    POST "/api/explain" "explain" Read rights::explain: "Explains whether a client may perform an action in a room, and which rule decides.";
    POST "/api/revoke" "revoke" Admin rights::revoke: "Revokes tokens on all nodes before they expire.";
}

fn shapes<P: JsonSchema, A: ApiResponse, R>(schemas: &mut Schemas, _: impl Fn(Caller, P) -> R) -> CallSchemas
where
    R: Future<Output = Result<A, ApiError>>,
{
    CallSchemas { request: schemas.request::<P>(), response: A::schema(schemas), content_type: A::CONTENT_TYPE }
}

async fn run<P: DeserializeOwned, A: ApiResponse, R>(
    caller: Caller,
    params: RawParams,
    run: impl Fn(Caller, P) -> R,
) -> Result<ResponseBody, ApiError>
where
    R: Future<Output = Result<A, ApiError>>,
{
    Ok(run(caller, params.parse()?).await?.write())
}

impl Call {
    pub(super) fn named(name: &str) -> Option<&'static Call> {
        CALLS.iter().find(|call| call.name == name)
    }

    /// Handles an HTTP request to this endpoint and counts its result.
    pub(super) async fn handle(
        &self,
        caller: Caller,
        bodies: BodyReader,
        path: RawPathParams,
        request: Request,
    ) -> Response {
        let metrics = caller.state.metrics.clone();
        let answered = async {
            self.authorize(&caller)?;
            let (head, body) = request.into_parts();
            let query = head.uri.query().unwrap_or_default();
            if !self.has_body() {
                return self.invoke(caller, form(&path, query)).await;
            }
            let (body, _permit) = bodies.read(body, caller.state.node.max_payload()).await?;
            // Refuse a query on a POST: silently ignoring `?room=` would publish to the whole namespace.
            if !query.is_empty() {
                return Err(ApiError::bad_request("a POST takes no query: put the parameters into the JSON body"));
            }
            self.invoke(caller, RawParams::Json(body)).await
        };
        let response = answered.await.into_response();
        let result = match response.status() {
            status if status.is_success() => ApiResult::Answered,
            status if status.is_server_error() => ApiResult::Failed,
            _ => ApiResult::Refused,
        };
        metrics.api_requests.of(result).inc();
        response
    }

    /// Checks the caller's role and runs the call with a timeout.
    pub(super) async fn invoke(&self, caller: Caller, params: RawParams) -> Result<ResponseBody, ApiError> {
        let role = self.authorize(&caller)?;
        if self.role == Role::Admin && !UNLOGGED.contains(&self.name) {
            tracing::info!(call = self.name, key = role.as_str(), "the HTTP API was asked");
        }
        if let Some(why) = caller.state.health.waiting().filter(|_| !SERVED_WHILE_WAITING.contains(&self.name)) {
            return Err(Refused::new(Code::NoQuorum, why).into());
        }
        let timed_out = |_| ApiError::timeout("timed out; the operation may have taken effect");
        timeout(CALL_TIMEOUT, (self.run)(caller, params)).await.map_err(timed_out)?
    }

    /// Returns the role under which the caller may make this call.
    fn authorize(&self, caller: &Caller) -> Result<Role, ApiError> {
        let is_open = OPEN_TO_WORKERS.contains(&self.name) && caller.role.require(Role::Worker).is_ok();
        if is_open { Ok(self.role) } else { caller.role.require(self.role) }
    }

    /// Whether the parameters are in the body rather than in the path and query.
    pub(super) fn has_body(&self) -> bool {
        self.method == Method::POST
    }
}

/// Combines the path and query parameters into one URL-encoded form.
fn form(path: &RawPathParams, query: &str) -> RawParams {
    let path: Vec<(&str, &str)> = path.iter().collect();
    let path = serde_urlencoded::to_string(path).unwrap_or_default();
    RawParams::Form([&*path, query].join("&"))
}

impl RawParams {
    /// Parses the parameters. An empty body counts as an empty object.
    pub(super) fn parse<P: DeserializeOwned>(&self) -> Result<P, ApiError> {
        match self {
            RawParams::Json(json) if json.is_empty() => serde_json::from_slice(b"{}").map_err(invalid_params),
            RawParams::Json(json) => {
                serde_json::from_slice(json.strip_prefix(BOM).unwrap_or(json)).map_err(invalid_params)
            }
            RawParams::Form(form) => serde_urlencoded::from_str(form).map_err(invalid_params),
        }
    }
}

/// Converts a parse error into a 400 response.
fn invalid_params(error: impl Display) -> ApiError {
    let text = error.to_string();
    ApiError::bad_request(suggest_field(&text).unwrap_or(text))
}

/// Adds a spelling suggestion to serde's error of the form: unknown field `rom`, expected one of `room`, `rooms`.
fn suggest_field(error: &str) -> Option<String> {
    let names = error.strip_prefix("unknown field ")?;
    let mut names = names.split('`').skip(1).step_by(2);
    let unknown = names.next()?;
    Some(format!("unknown field `{unknown}`: did you mean `{}`?", nearest(unknown, names)?))
}

#[cfg(test)]
mod tests;
