//! Handlers of `join`, `leave`, `disconnect` and `sockets`, which act on sockets anywhere in the cluster.
//!
//! Invariant: a node that does not reply within `NODE_TIMEOUT` is listed in the response and not waited for.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    access::Caller,
    parameters::{Selector, root},
    refusal::ApiError,
};
use crate::{
    formats::envelope::Name,
    shard::handler::{BulkResult, Listing, SocketInfo},
};

/// How long to wait for the replies of other nodes.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports whether all nodes replied.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Partial {
    /// True if some node did not reply in time. Its data is missing, and it is unknown whether it applied the call.
    partial: bool,
    /// The names of the nodes that did not reply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silent: Vec<String>,
}

impl From<Vec<String>> for Partial {
    fn from(silent: Vec<String>) -> Partial {
        Partial { partial: !silent.is_empty(), silent }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Move {
    #[serde(default = "root")]
    namespace: String,
    /// Select the socket with this id.
    socket: Option<String>,
    /// Select all sockets of this user.
    user: Option<Name>,
    /// Select all members of this room.
    room: Option<Name>,
    /// The rooms to join or leave.
    rooms: Vec<Name>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ReachedAnswer {
    /// The number of selected sockets.
    sockets: u64,
    /// The number of refused joins: the socket disconnected or has too many rooms, or the room was unreachable.
    #[serde(skip_serializing_if = "is_zero")]
    refused: u64,
    #[serde(flatten)]
    partial: Partial,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl From<BulkResult> for ReachedAnswer {
    fn from(BulkResult { sockets, refused, unheard }: BulkResult) -> ReachedAnswer {
        ReachedAnswer { sockets, refused, partial: unheard.into() }
    }
}

/// `POST /api/join`
pub(super) async fn join(caller: Caller, request: Move) -> Result<ReachedAnswer, ApiError> {
    let Move { namespace, socket, user, room, rooms } = request;
    let emitter = caller.target(&namespace, Selector { socket, user, room })?;
    Ok(emitter.sockets_join(&names(&rooms)?, NODE_TIMEOUT).await?.into())
}

/// `POST /api/leave`
pub(super) async fn leave(caller: Caller, request: Move) -> Result<ReachedAnswer, ApiError> {
    let Move { namespace, socket, user, room, rooms } = request;
    let emitter = caller.target(&namespace, Selector { socket, user, room })?;
    Ok(emitter.sockets_leave(&names(&rooms)?, NODE_TIMEOUT).await?.into())
}

fn names(rooms: &[Name]) -> Result<Vec<&str>, ApiError> {
    if rooms.is_empty() {
        Err(ApiError::bad_request("rooms: must not be empty"))
    } else {
        Ok(rooms.iter().map(|room| &**room).collect())
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Disconnect {
    #[serde(default = "root")]
    namespace: String,
    /// Select the socket with this id.
    socket: Option<String>,
    /// Select all sockets of this user.
    user: Option<Name>,
    /// Select all members of this room.
    room: Option<Name>,
    /// Close the underlying connections, with all their namespaces; stock clients then reconnect automatically.
    /// Otherwise the sockets are only disconnected from the namespace, and clients do not reconnect on their own.
    #[serde(default)]
    close: bool,
}

/// `POST /api/disconnect`
pub(super) async fn disconnect(caller: Caller, request: Disconnect) -> Result<ReachedAnswer, ApiError> {
    let Disconnect { namespace, socket, user, room, close } = request;
    let emitter = caller.target(&namespace, Selector { socket, user, room })?;
    Ok(emitter.disconnect_sockets(close, NODE_TIMEOUT).await?.into())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Sockets {
    #[serde(default = "root")]
    namespace: String,
    /// List only members of this room.
    room: Option<Name>,
    /// List only sockets of this user.
    user: Option<Name>,
    /// The page size, up to 1,000. Defaults to 100.
    limit: Option<u32>,
    /// The `next` value of the previous page.
    cursor: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct SocketsAnswer {
    /// The sockets, sorted by id.
    sockets: Vec<SocketInfo>,
    /// The total number of matching sockets, on all pages.
    count: u64,
    /// The cursor of the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(flatten)]
    partial: Partial,
}

/// `GET /api/sockets`
pub(super) async fn sockets(caller: Caller, params: Sockets) -> Result<SocketsAnswer, ApiError> {
    let Sockets { namespace, room, user, limit, cursor } = params;
    let named = caller.optional_target(&namespace, Selector { socket: None, user, room })?;
    let emitter = named.map_or_else(|| caller.emitter(&namespace), Ok)?;
    let listed = emitter.fetch_sockets(page(limit, cursor.as_deref())?, NODE_TIMEOUT).await?;
    let partial = listed.unheard.into();
    Ok(SocketsAnswer { sockets: listed.sockets, count: listed.count, next: listed.next, partial })
}

/// Validates the pagination parameters of a listing.
pub(super) fn page(limit: Option<u32>, cursor: Option<&str>) -> Result<Listing<'_>, ApiError> {
    const LIMIT: u32 = 100;
    const LIMIT_MAX: u32 = 1_000;
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::bad_request(format!("limit: must be from 1 to {LIMIT_MAX}")));
    }
    Ok(Listing { limit, after: cursor.unwrap_or_default() })
}
