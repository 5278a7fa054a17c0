//! Handlers of `join`, `leave`, `disconnect` and `sockets`, which act on sockets anywhere in the cluster.
//!
//! Invariant: a node that does not reply within `NODE_TIMEOUT` is listed in the response and not waited for.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    access::Caller,
    parameters::{Whom, root},
    refusal::Refusal,
};
use crate::{
    shard::handler::{Listing, Reached, SocketInfo},
    util::envelope::Name,
};

/// How long to wait for the replies of other nodes.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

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

impl From<Reached> for ReachedAnswer {
    fn from(Reached { sockets, refused, unheard }: Reached) -> ReachedAnswer {
        ReachedAnswer { sockets, refused, partial: unheard.into() }
    }
}

/// `POST /api/join`
pub(super) async fn join(caller: Caller, order: Move) -> Result<ReachedAnswer, Refusal> {
    let Move { namespace, socket, user, room, rooms } = order;
    let speech = caller.to(&namespace, Whom { socket, user, room })?;
    Ok(speech.sockets_join(&names(&rooms)?, PATIENCE).await?.into())
}

/// `POST /api/leave`
pub(super) async fn leave(caller: Caller, order: Move) -> Result<ReachedAnswer, Refusal> {
    let Move { namespace, socket, user, room, rooms } = order;
    let speech = caller.to(&namespace, Whom { socket, user, room })?;
    Ok(speech.sockets_leave(&names(&rooms)?, PATIENCE).await?.into())
}

fn names(rooms: &[Name]) -> Result<Vec<&str>, Refusal> {
    if rooms.is_empty() {
        Err(Refusal::bad_request("rooms: must not be empty"))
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
pub(super) async fn disconnect(caller: Caller, order: Disconnect) -> Result<ReachedAnswer, Refusal> {
    let Disconnect { namespace, socket, user, room, close } = order;
    let speech = caller.to(&namespace, Whom { socket, user, room })?;
    Ok(speech.disconnect_sockets(close, PATIENCE).await?.into())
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
pub(super) async fn sockets(caller: Caller, wanted: Sockets) -> Result<SocketsAnswer, Refusal> {
    let Sockets { namespace, room, user, limit, cursor } = wanted;
    let named = caller.named(&namespace, Whom { socket: None, user, room })?;
    let speech = named.map_or_else(|| caller.of(&namespace), Ok)?;
    let listed = speech.fetch_sockets(page(limit, cursor.as_deref())?, PATIENCE).await?;
    let partial = listed.unheard.into();
    Ok(SocketsAnswer { sockets: listed.sockets, count: listed.count, next: listed.next, partial })
}

/// Validates the pagination parameters of a listing.
pub(super) fn page(limit: Option<u32>, cursor: Option<&str>) -> Result<Listing<'_>, Refusal> {
    const LIMIT: u32 = 100;
    const LIMIT_MAX: u32 = 1_000;
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Refusal::bad_request(format!("limit: must be from 1 to {LIMIT_MAX}")));
    }
    Ok(Listing { limit, after: cursor.unwrap_or_default() })
}
