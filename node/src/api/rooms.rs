//! Handlers that list rooms, describe a room, and read or delete its history and read its presence.

use mesh::room::RoomKey;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::{
    PlacementReport,
    access::Caller,
    parameters::{name, root},
    refusal::ApiError,
    sockets::{NODE_TIMEOUT, Partial, page},
};
use crate::{
    formats::envelope::{self, Name},
    shard::{
        audience::EVERYONE,
        handler::{History, Item, Page, Present},
        stored_history::StoredHistory,
    },
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Rooms {
    #[serde(default = "root")]
    namespace: String,
    /// The page size, up to 1,000. Defaults to 100.
    limit: Option<u32>,
    /// The `next` value of the previous page.
    cursor: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RoomsAnswer {
    /// The rooms, sorted by name.
    rooms: Vec<RoomMembers>,
    /// The cursor of the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(flatten)]
    partial: Partial,
}

#[derive(Serialize, JsonSchema)]
struct RoomMembers {
    room: String,
    /// The number of sockets in the room, on all nodes.
    sockets: u64,
}

/// `GET /api/rooms`
pub(super) async fn rooms(caller: Caller, params: Rooms) -> Result<RoomsAnswer, ApiError> {
    let Rooms { namespace, limit, cursor } = params;
    let listed = caller.emitter(&namespace)?.fetch_rooms(page(limit, cursor.as_deref())?, NODE_TIMEOUT).await?;
    let rooms = listed.rooms.into_iter().map(|(room, sockets)| RoomMembers { room, sockets }).collect();
    Ok(RoomsAnswer { rooms, next: listed.next, partial: listed.unheard.into() })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Room {
    #[serde(deserialize_with = "name")]
    #[schemars(with = "Name")]
    pub(super) room: String,
    #[serde(default = "root")]
    pub(super) namespace: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RoomAnswer {
    #[serde(flatten)]
    placement: PlacementReport,
    /// The number of sockets in the room, on all nodes. `null` if the count timed out.
    sockets: Option<u64>,
    /// The room's current offset: later events have higher offsets. `null` if the room was never used or the offset
    /// could not be read.
    offset: Option<u64>,
}

/// `GET /api/rooms/{room}`
pub(super) async fn room(caller: Caller, params: Room) -> Result<RoomAnswer, ApiError> {
    let Room { room, namespace } = params;
    let emitter = caller.emitter(&namespace)?.to(&room);
    let members = timeout(NODE_TIMEOUT, emitter.clone().count_sockets(NODE_TIMEOUT));
    let place = async {
        let placement = caller.state.cluster.placement(&namespace, &room).await;
        // If the room's slot has no owner, skip the history read, which would activate the unused slot.
        let head = match &placement.owner {
            Some(_) => {
                timeout(NODE_TIMEOUT, emitter.history(Page { limit: 0, since: None, reverse: false })).await.ok()
            }
            None => None,
        };
        (placement, head.and_then(Result::ok))
    };
    let (members, (mut placement, head)) = tokio::join!(members, place);
    // An invalid room name is an error, whereas a timeout only makes `sockets` null.
    let members = members.ok().transpose()?;
    placement.silent.extend(members.iter().flat_map(|members| members.unheard.clone()));
    placement.silent.sort();
    placement.silent.dedup();
    placement.partial = !placement.silent.is_empty();
    let (sockets, offset) = (members.map(|members| members.sockets), head.map(|head| head.offset));
    Ok(RoomAnswer { placement, sockets, offset })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Past {
    #[serde(deserialize_with = "name")]
    #[schemars(with = "Name")]
    room: String,
    #[serde(default = "root")]
    namespace: String,
    /// The most items to return, up to 1,000. Defaults to 100.
    limit: Option<u32>,
    /// Return items after this offset, or with `reverse` before it.
    since: Option<u64>,
    /// The epoch that `since` belongs to.
    epoch: Option<String>,
    /// Return the newest items first.
    #[serde(default)]
    reverse: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PastAnswer {
    /// The room's epoch. Offsets are comparable only within one epoch.
    epoch: String,
    /// The newest offset in this epoch.
    offset: u64,
    /// The items, oldest first unless `reverse` is set.
    items: Vec<PastItem>,
    /// True if there are no more items in the direction of reading.
    complete: bool,
    /// True if some items between `since` and the first item are no longer retained.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    gap: bool,
}

/// An event as it was published.
#[derive(Serialize, JsonSchema)]
pub(super) struct PastItem {
    /// The event's offset. Absent if the event is not stored in the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    /// The epoch that the offset belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<String>,
    event: String,
    /// The event's arguments. A binary argument is `{"$base64": "…"}`.
    #[schemars(with = "Vec<serde_json::Value>")]
    args: Box<RawValue>,
    /// The publish time in Unix milliseconds.
    time_ms: u64,
    /// The user who published the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
}

impl PastItem {
    /// Converts a history item. `None` if its arguments are not valid JSON.
    pub(super) fn new(item: Item) -> Option<PastItem> {
        let Item { offset, epoch, event, args, time_ms, from } = item;
        let args = RawValue::from_string(envelope::to_text(&args).into()).ok()?;
        let stored = offset > 0;
        Some(PastItem { offset: stored.then_some(offset), epoch: stored.then_some(epoch), event, args, time_ms, from })
    }
}

/// `GET /api/rooms/{room}/history`
pub(super) async fn history(caller: Caller, params: Past) -> Result<PastAnswer, ApiError> {
    let Past { room, namespace, limit, since, epoch, reverse } = params;
    let page = Page::from_request(limit, (since, epoch.as_deref()), reverse)?;
    let History { epoch, offset, items, complete, gap } = caller.emitter(&namespace)?.to(&room).history(page).await?;
    let items = items.into_iter().filter_map(PastItem::new).collect();
    Ok(PastAnswer { epoch, offset, items, complete, gap })
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ForgetAnswer {
    /// The room's new epoch. Positions in the old epoch are no longer valid.
    epoch: String,
    #[serde(flatten)]
    partial: Partial,
}

/// `DELETE /api/rooms/{room}/history`
pub(super) async fn forget(caller: Caller, params: Room) -> Result<ForgetAnswer, ApiError> {
    let Room { room, namespace } = params;
    let emitter = caller.emitter(&namespace)?.to(&room);
    let position = || emitter.clone().history(Page { limit: 0, since: None, reverse: false });
    // This read validates the room's name, and fails if the slot's shard is overloaded.
    position().await?;
    let unreachable = StoredHistory::of(&caller.state.context).delete(&RoomKey::new(&namespace, &room)).await?;
    let History { epoch, .. } = position().await?;
    Ok(ForgetAnswer { epoch, partial: unreachable.into() })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Erase {
    /// The empty name stands for the broadcasts to the whole namespace.
    room: String,
    #[serde(default = "root")]
    namespace: String,
    /// Further names whose retained events are deleted. Those of `replay.retain` always are.
    #[serde(default)]
    retained: Vec<String>,
}

/// `POST /api/history/erase`
pub(super) async fn erase(caller: Caller, Erase { room, namespace, retained }: Erase) -> Result<Partial, ApiError> {
    let context = &caller.state.context;
    drop(caller.emitter(&namespace)?);
    if room != EVERYONE {
        context.names.room(&room).map_err(ApiError::bad_request)?;
    }
    retained.iter().try_for_each(|name| context.names.room(name)).map_err(ApiError::bad_request)?;
    let room = RoomKey::new(&namespace, &room);
    StoredHistory::of(context).delete_values(&room, &retained).await?;
    Ok(StoredHistory::of(context).delete(&room).await?.into())
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PresenceAnswer {
    /// The present members, each as `{id, user?, info?}`.
    #[schemars(with = "Vec<serde_json::Value>")]
    members: Vec<Box<RawValue>>,
    /// True if some node was unreachable, so the list may be incomplete or stale.
    partial: bool,
}

/// `GET /api/rooms/{room}/presence`
pub(super) async fn presence(caller: Caller, params: Room) -> Result<PresenceAnswer, ApiError> {
    let Room { room, namespace } = params;
    let Present { members, partial } = caller.emitter(&namespace)?.to(&room).presence().await?;
    let members = members.into_iter().filter_map(|member| RawValue::from_string(member).ok()).collect();
    Ok(PresenceAnswer { members, partial })
}
