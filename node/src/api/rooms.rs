//! `rooms`, `room`, `history` and `presence`: what there is in rooms.

use mesh::room::RoomKey;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::{
    PlacementReport,
    access::Caller,
    parameters::{name, root},
    refusal::Refusal,
    sockets::{PATIENCE, Partial, page},
};
use crate::{
    shard::handler::{History, Item, Page, Present},
    util::envelope::{self, Name},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Rooms {
    #[serde(default = "root")]
    namespace: String,
    /// At most so many, up to 1,000; 100 if left out.
    limit: Option<u32>,
    /// `next` of the page before.
    cursor: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RoomsAnswer {
    /// In the order of their names.
    rooms: Vec<RoomMembers>,
    /// Where the next page begins; missing on the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(flatten)]
    partial: Partial,
}

#[derive(Serialize, JsonSchema)]
struct RoomMembers {
    room: String,
    /// How many sockets are in it, on all nodes.
    sockets: u64,
}

/// `GET /api/rooms`
pub(super) async fn rooms(caller: Caller, wanted: Rooms) -> Result<RoomsAnswer, Refusal> {
    let Rooms { namespace, limit, cursor } = wanted;
    let listed = caller.of(&namespace)?.fetch_rooms(page(limit, cursor.as_deref())?, PATIENCE).await?;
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
    /// How many sockets are in it, on all nodes; `null` if this one could not count them in time.
    sockets: Option<u64>,
    /// Where it stands: what is published next comes after it. `null` if nobody has used it yet, or nobody who knows answered.
    offset: Option<u64>,
}

/// `GET /api/rooms/{room}`
pub(super) async fn room(caller: Caller, wanted: Room) -> Result<RoomAnswer, Refusal> {
    let Room { room, namespace } = wanted;
    let speech = caller.of(&namespace)?.to(&room);
    let members = timeout(PATIENCE, speech.clone().count_sockets(PATIENCE));
    let place = async {
        let placement = caller.state.cluster.placement(&namespace, &room).await;
        // Reading would bring a room into use that is not.
        let head = match &placement.owner {
            Some(_) => timeout(PATIENCE, speech.history(Page { limit: 0, since: None, reverse: false })).await.ok(),
            None => None,
        };
        (placement, head.and_then(Result::ok))
    };
    let (members, (mut placement, head)) = tokio::join!(members, place);
    // What is wrong with the name of a room is told; that nobody answered shows.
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
    /// At most so many items, up to 1,000; 100 if left out.
    limit: Option<u32>,
    /// Those after this offset, or in reverse those before it.
    since: Option<u64>,
    /// The epoch that `since` belongs to.
    epoch: Option<String>,
    /// Newest first.
    #[serde(default)]
    reverse: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PastAnswer {
    /// The unbroken history that offsets belong to.
    epoch: String,
    /// The newest offset there.
    offset: u64,
    /// Oldest first unless in reverse.
    items: Vec<PastItem>,
    /// Nothing further is there in the direction of reading.
    complete: bool,
    /// Something between `since` and the first item is not retained any more.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    gap: bool,
}

/// An event as it was published.
#[derive(Serialize, JsonSchema)]
pub(super) struct PastItem {
    /// Its place in the history; missing if it is kept in none.
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    /// The unbroken history that the offset belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<String>,
    event: String,
    /// Its arguments; a binary one is `{"$base64": "…"}`.
    #[schemars(with = "Vec<serde_json::Value>")]
    args: Box<RawValue>,
    /// When it was published, Unix milliseconds.
    time_ms: u64,
    /// The user who published it.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
}

impl PastItem {
    /// `None` if the arguments are none of ours.
    pub(super) fn new(item: Item) -> Option<PastItem> {
        let Item { offset, epoch, event, args, time_ms, from } = item;
        let args = RawValue::from_string(envelope::to_text(&args).into()).ok()?;
        let kept = offset > 0;
        Some(PastItem { offset: kept.then_some(offset), epoch: kept.then_some(epoch), event, args, time_ms, from })
    }
}

/// `GET /api/rooms/{room}/history`
pub(super) async fn history(caller: Caller, wanted: Past) -> Result<PastAnswer, Refusal> {
    let Past { room, namespace, limit, since, epoch, reverse } = wanted;
    let page = Page::asked(limit, (since, epoch.as_deref()), reverse)?;
    let History { epoch, offset, items, complete, gap } = caller.of(&namespace)?.to(&room).history(page).await?;
    let items = items.into_iter().filter_map(PastItem::new).collect();
    Ok(PastAnswer { epoch, offset, items, complete, gap })
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ForgetAnswer {
    /// The new one: positions of the old one lead nowhere.
    epoch: String,
    #[serde(flatten)]
    partial: Partial,
}

/// `DELETE /api/rooms/{room}/history`
pub(super) async fn forget(caller: Caller, wanted: Room) -> Result<ForgetAnswer, Refusal> {
    let Room { room, namespace } = wanted;
    let speech = caller.of(&namespace)?.to(&room);
    // What is published from here on stays, whoever's clock is slow: times are those of the room's own messages.
    let newest = speech.clone().history(Page { limit: 1_000, since: None, reverse: true }).await?;
    let until_ms = newest.items.iter().map(|item| item.time_ms + 1).max().unwrap_or(0);
    let unheard = caller.state.node.forget(&RoomKey::new(&namespace, &room), until_ms).await?;
    let History { epoch, .. } = speech.history(Page { limit: 0, since: None, reverse: false }).await?;
    Ok(ForgetAnswer { epoch, partial: unheard.into() })
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PresenceAnswer {
    /// Each is `{id, user?, info?}`.
    #[schemars(with = "Vec<serde_json::Value>")]
    members: Vec<Box<RawValue>>,
    /// Some node could not be heard: there may be others, and some of these may be gone.
    partial: bool,
}

/// `GET /api/rooms/{room}/presence`
pub(super) async fn presence(caller: Caller, wanted: Room) -> Result<PresenceAnswer, Refusal> {
    let Room { room, namespace } = wanted;
    let Present { members, partial } = caller.of(&namespace)?.to(&room).presence().await?;
    let members = members.into_iter().filter_map(|member| RawValue::from_string(member).ok()).collect();
    Ok(PresenceAnswer { members, partial })
}
