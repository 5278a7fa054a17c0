//! The calls of the HTTP API, in one table: it routes them, says who may, describes them (`openapi`) and finds them for a
//! batch.
//!
//! Invariants: what has no line here does not answer; parameters are read, and refused, before anything happens; a call ends
//! in time whatever the cluster does, and nobody knows then whether it had its effect.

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
    body::Bodies,
    operations, publish,
    refusal::Refusal,
    response::{Answer, Written},
    rights, rooms,
    schemas::Schemas,
    sockets, tap,
};
use crate::{
    config::{Role, nearest},
    metrics::ApiResult,
    util::key_file::BOM,
};

/// How long a call may take. Each has a shorter patience of its own; this is for what nobody thought of.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);

/// One line of the table.
pub(super) struct Call {
    /// Its name in a batch and in the description.
    pub(super) name: &'static str,
    pub(super) method: Method,
    /// With `{name}` where a parameter stands.
    pub(super) path: &'static str,
    /// Whose keys are good for it.
    pub(super) role: Role,
    /// What it does, in one sentence.
    pub(super) summary: &'static str,
    pub(super) shapes: fn(&mut Schemas) -> Shapes,
    run: fn(Caller, Given) -> BoxFuture<'static, Result<Written, Refusal>>,
}

/// What a call reads and what it writes.
pub(super) struct Shapes {
    pub(super) read: Schema,
    pub(super) written: Schema,
    /// The `Content-Type` of what it writes.
    pub(super) kind: &'static str,
}

/// Parameters as they came.
pub(super) enum Given {
    Json(Bytes),
    /// Those of the path and the query, as one form.
    Form(String),
}

macro_rules! calls {
    ($($method:ident $path:literal $name:literal $role:ident $run:path: $summary:literal;)*) => {
        /// Every call.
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
    POST "/api/publish" "publish" Publish publish::publish: "Publishes an event to a room, to several, or to everybody in a namespace.";
    POST "/api/emit" "emit" Publish publish::emit: "Sends an event to one socket or to all of a user, and collects their answers if asked to.";
    POST "/api/batch" "batch" Read batch::batch: "Makes several calls in their order. Each needs the role that it needs alone.";
    POST "/api/join" "join" Admin sockets::join: "Takes sockets into rooms.";
    POST "/api/leave" "leave" Admin sockets::leave: "Takes sockets out of rooms.";
    POST "/api/disconnect" "disconnect" Admin sockets::disconnect: "Sends sockets away.";
    GET "/api/sockets" "sockets" Read sockets::sockets: "Lists sockets.";
    GET "/api/rooms" "rooms" Read rooms::rooms: "Lists the rooms that have members.";
    GET "/api/rooms/{room}" "room" Read rooms::room: "Tells about one room: members, where it stands, and which nodes hold it.";
    GET "/api/rooms/{room}/history" "history" Read rooms::history: "Reads what a room holds of its past.";
    DELETE "/api/rooms/{room}/history" "forget" Admin rooms::forget: "Deletes what a room holds of its past. The room begins a new epoch.";
    GET "/api/rooms/{room}/presence" "presence" Read rooms::presence: "Tells who shows themselves in a room.";
    GET "/api/rooms/{room}/tap" "tap" Read tap::tap: "Sends what is said in a room as it is said, one line of JSON for each event.";
    GET "/api/cluster" "cluster" Read operations::cluster: "Tells how the cluster is.";
    GET "/api/drain" "draining" Read operations::draining: "Tells how far the stop of this node is.";
    POST "/api/drain" "drain" Admin operations::drain: "Stops this node as SIGTERM does.";
    GET "/api/rebalance" "rebalancing" Read operations::rebalancing: "Tells how connections move between nodes.";
    POST "/api/rebalance" "rebalance" Admin operations::rebalance: "Moves connections from nodes with more than their share to the others.";
    POST "/api/explain" "explain" Read rights::explain: "Tells whether a client may do something in a room, and which rule decides.";
    POST "/api/revoke" "revoke" Admin rights::revoke: "Takes tokens from clients before they end, on all nodes.";
}

fn shapes<P: JsonSchema, A: Answer, R>(schemas: &mut Schemas, _: impl Fn(Caller, P) -> R) -> Shapes
where
    R: Future<Output = Result<A, Refusal>>,
{
    Shapes { read: schemas.read::<P>(), written: A::shape(schemas), kind: A::KIND }
}

async fn run<P: DeserializeOwned, A: Answer, R>(
    caller: Caller,
    given: Given,
    run: impl Fn(Caller, P) -> R,
) -> Result<Written, Refusal>
where
    R: Future<Output = Result<A, Refusal>>,
{
    Ok(run(caller, given.read()?).await?.write())
}

impl Call {
    /// The call of this name.
    pub(super) fn named(name: &str) -> Option<&'static Call> {
        CALLS.iter().find(|call| call.name == name)
    }

    /// Answers a request to its path.
    pub(super) async fn answer(
        &self,
        caller: Caller,
        bodies: Bodies,
        path: RawPathParams,
        request: Request,
    ) -> Response {
        let metrics = caller.state.metrics.clone();
        let answered = async {
            caller.holder.needs(self.role)?;
            let (head, body) = request.into_parts();
            let query = head.uri.query().unwrap_or_default();
            if !self.has_body() {
                return self.make(caller, form(&path, query)).await;
            }
            let (body, _permit) = bodies.read(body, caller.state.node.max_payload()).await?;
            // Ignoring `?room=` would publish to the whole namespace.
            if !query.is_empty() {
                return Err(Refusal::bad_request("a POST takes no query: put the parameters into the JSON body"));
            }
            self.make(caller, Given::Json(body)).await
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

    /// Makes the call, if whoever calls may.
    pub(super) async fn make(&self, caller: Caller, given: Given) -> Result<Written, Refusal> {
        let role = caller.holder.needs(self.role)?;
        if self.role == Role::Admin {
            tracing::info!(call = self.name, key = role.as_str(), "the HTTP API was asked");
        }
        let late = |_| Refusal::timeout("no answer in time; it may have had an effect");
        timeout(CALL_TIMEOUT, (self.run)(caller, given)).await.map_err(late)?
    }

    /// Whether its parameters are its body; else they stand in the path and the query.
    pub(super) fn has_body(&self) -> bool {
        self.method == Method::POST
    }
}

/// The parameters in the path and the query, as one form.
fn form(path: &RawPathParams, query: &str) -> Given {
    let path: Vec<(&str, &str)> = path.iter().collect();
    let path = serde_urlencoded::to_string(path).unwrap_or_default();
    Given::Form([&*path, query].join("&"))
}

impl Given {
    /// The parameters of a call. No body is an empty object.
    pub(super) fn read<P: DeserializeOwned>(&self) -> Result<P, Refusal> {
        match self {
            Given::Json(json) if json.is_empty() => serde_json::from_slice(b"{}").map_err(wrong),
            Given::Json(json) => serde_json::from_slice(json.strip_prefix(BOM).unwrap_or(json)).map_err(wrong),
            Given::Form(form) => serde_urlencoded::from_str(form).map_err(wrong),
        }
    }
}

/// Says what is wrong with parameters.
fn wrong(error: impl Display) -> Refusal {
    let text = error.to_string();
    Refusal::bad_request(meant(&text).unwrap_or(text))
}

/// Of an unknown name: which one was probably meant. serde says: unknown field `rom`, expected one of `room`, `rooms`.
fn meant(error: &str) -> Option<String> {
    let names = error.strip_prefix("unknown field ")?;
    let mut names = names.split('`').skip(1).step_by(2);
    let unknown = names.next()?;
    Some(format!("unknown field `{unknown}`: did you mean `{}`?", nearest(unknown, names)?))
}

#[cfg(test)]
mod tests;
