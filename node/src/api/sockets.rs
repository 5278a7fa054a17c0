//! `join`, `leave`, `disconnect` and `sockets`: what is done with sockets wherever in the cluster they are.
//!
//! Invariant: a node that does not answer within `PATIENCE` is named, and never waited for.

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

/// How long nodes may take.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// Whether all nodes were heard.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Partial {
    /// Some node did not answer in time: what it has is missing, and what it did is unknown.
    partial: bool,
    /// Names of those that did not.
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
    /// The socket of this id.
    socket: Option<String>,
    /// All sockets of this user.
    user: Option<Name>,
    /// All members of this room.
    room: Option<Name>,
    /// Into, or out of, these rooms.
    rooms: Vec<Name>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ReachedAnswer {
    /// Sockets that were meant.
    sockets: u64,
    /// Joins of them that were refused: the socket went, or has too many rooms, or the room could not be reached.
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
        Err(Refusal::bad_request("rooms: names none"))
    } else {
        Ok(rooms.iter().map(|room| &**room).collect())
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Disconnect {
    #[serde(default = "root")]
    namespace: String,
    /// The socket of this id.
    socket: Option<String>,
    /// All sockets of this user.
    user: Option<Name>,
    /// All members of this room.
    room: Option<Name>,
    /// Close their connections, with all namespaces: stock clients come back by themselves. Without it they are sent out of
    /// the namespace, and stay away until they connect again.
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
    /// Only members of this room.
    room: Option<Name>,
    /// Only those of this user.
    user: Option<Name>,
    /// At most so many, up to 1,000; 100 if left out.
    limit: Option<u32>,
    /// `next` of the page before.
    cursor: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct SocketsAnswer {
    /// In the order of their ids.
    sockets: Vec<SocketInfo>,
    /// How many there are, on this page or not.
    count: u64,
    /// Where the next page begins; missing on the last.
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

/// A page of a list as calls ask for it.
pub(super) fn page(limit: Option<u32>, cursor: Option<&str>) -> Result<Listing<'_>, Refusal> {
    const LIMIT: u32 = 100;
    const LIMIT_MAX: u32 = 1_000;
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Refusal::bad_request(format!("limit: 1 to {LIMIT_MAX}")));
    }
    Ok(Listing { limit, after: cursor.unwrap_or_default() })
}
