//! Handlers of `count` and `users`, which describe who is in a room.

use std::time::Duration;

use mesh::room::RoomKey;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{access::Caller, parameters::root, refusal::ApiError, sockets::page};
use crate::{
    shard::{
        audience::EVERYONE,
        room_users::{self, RoomCount, UserPage, WAIT_MAX},
    },
    worker::rooms,
};

/// How long to wait for the replies of other nodes, by default.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Count {
    #[serde(default = "root")]
    namespace: String,
    /// Count only members of this room.
    room: Option<String>,
    /// The milliseconds to wait for other nodes, at most 10,000. Defaults to 1,000.
    timeout_ms: Option<u64>,
}

/// `GET /api/count`
pub(super) async fn count(caller: Caller, Count { namespace, room, timeout_ms }: Count) -> Result<RoomCount, ApiError> {
    let room = room_key(&caller, &namespace, room.as_deref())?;
    Ok(room_users::count(&caller.state.context, &room, wait(timeout_ms)?).await)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Users {
    #[serde(default = "root")]
    namespace: String,
    /// List only users in this room.
    room: Option<String>,
    /// The page size, up to 1,000. Defaults to 100.
    limit: Option<u32>,
    /// The `next` value of the previous page.
    cursor: Option<String>,
    /// The milliseconds to wait for other nodes, at most 10,000. Defaults to 1,000.
    timeout_ms: Option<u64>,
}

/// `GET /api/users`
pub(super) async fn users(caller: Caller, params: Users) -> Result<UserPage, ApiError> {
    let Users { namespace, room, limit, cursor, timeout_ms } = params;
    let (room, page) = (room_key(&caller, &namespace, room.as_deref())?, page(limit, cursor.as_deref())?);
    let context = &caller.state.context;
    Ok(room_users::list(context, &room, page.after.to_owned(), page.limit as usize, wait(timeout_ms)?).await)
}

fn wait(timeout_ms: Option<u64>) -> Result<Duration, ApiError> {
    let wait = timeout_ms.map_or(NODE_TIMEOUT, Duration::from_millis);
    if wait.is_zero() || wait > WAIT_MAX {
        return Err(ApiError::bad_request(format!("timeout_ms: must be from 1 to {}", WAIT_MAX.as_millis())));
    }
    Ok(wait)
}

/// The key of a room, or without one that of the whole namespace. Any string names a room of the workers.
fn room_key(caller: &Caller, namespace: &str, room: Option<&str>) -> Result<RoomKey, ApiError> {
    drop(caller.emitter(namespace)?);
    let context = &caller.state.context;
    match room {
        None => Ok(RoomKey::new(namespace, EVERYONE)),
        Some(room) if context.settings().config.workers.enabled => Ok(rooms::room_key(namespace, room)),
        Some(room) => context.names.room(room).map(|()| RoomKey::new(namespace, room)).map_err(ApiError::bad_request),
    }
}
