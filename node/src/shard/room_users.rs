//! Counts and lists the users in a room, for the whole cluster. It serves built-in rooms and workers.
//!
//! Every shard reports its own members, so no node has a copy of another's, and a room that is never queried costs
//! nothing.
//!
//! Invariant: a query ends within its timeout, and states whether a node that may have clients is missing.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use mesh::{Responder, room::RoomKey};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::{sync::oneshot, time::timeout};

use super::{
    context::Context,
    message::{HandlerMessage, Message, reply},
    survey::{Entry, Finish, Part, Survey, Wanted},
};
use crate::{runtime::clock, state::peer_call::json};

/// The name that identifies a query for a room's users among the requests between nodes.
pub(crate) const KIND: &str = "room-users";
/// The most users in one page.
pub(crate) const PAGE_MAX: usize = 1_000;
/// The longest time for which a query waits for other nodes.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

/// The size of a room.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RoomCount {
    /// The number of sockets, with or without a user.
    sockets: u64,
    /// The number of different users.
    users: usize,
    /// False if a node did not reply, or has been down for less than `cluster.presence_ghost`.
    complete: bool,
}

/// One page of the users in a room.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct UserPage {
    /// The users, sorted by name.
    users: Vec<PresentUser>,
    /// The cursor of the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// False if a node did not reply, or has been down for less than `cluster.presence_ghost`.
    complete: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
struct PresentUser {
    user: String,
    /// The newest `info` among the user's sockets in the room.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    info: Option<Box<RawValue>>,
    /// The number of the user's sockets in the room.
    sockets: u64,
}

pub(crate) async fn count(context: &Context, room: &RoomKey, wait: Duration) -> RoomCount {
    let (part, complete) = collect(context, room, Wanted::Count, wait).await;
    RoomCount { sockets: part.sockets(), users: part.users(), complete }
}

/// Lists up to `limit` users whose names follow `after`.
pub(crate) async fn list(context: &Context, room: &RoomKey, after: String, limit: usize, wait: Duration) -> UserPage {
    // One more shows whether a next page exists.
    let (part, complete) = collect(context, room, Wanted::Page { after, limit: limit + 1 }, wait).await;
    let present = |(user, Entry { sockets, info, .. })| PresentUser {
        user,
        info: info.and_then(|info| RawValue::from_string(info).ok()),
        sockets,
    };
    let mut users: Vec<PresentUser> = part.into_page().map(present).collect();
    let has_more = users.len() > limit;
    users.truncate(limit);
    UserPage { next: users.last().filter(|_| has_more).map(|last| last.user.clone()), users, complete }
}

#[derive(Serialize, Deserialize)]
struct Query {
    namespace: String,
    room: String,
    wanted: Wanted,
}

/// Returns the parts of all nodes as one, and whether none is missing.
async fn collect(context: &Context, room: &RoomKey, wanted: Wanted, wait: Duration) -> (Part, bool) {
    let query = Query { namespace: room.namespace().to_owned(), room: room.room().to_owned(), wanted: wanted.clone() };
    let call = context.peer_call(KIND, &json(&query), wait);
    let requests: Vec<_> = context.live_peers().into_iter().map(|node| call.send(node)).collect();
    let (to, local) = oneshot::channel();
    survey(context, query, Box::new(move |part| reply(to, part)));
    let (local, remote) = tokio::join!(timeout(wait, local), join_all(requests));
    let remote = remote.into_iter().map(|body| Part::decode(&body.ok()?));
    let parts: Vec<Option<Part>> = remote.chain([local.ok().and_then(Result::ok)]).collect();
    let grace = context.settings().config.cluster.presence_ghost;
    let complete = parts.iter().all(Option::is_some) && !context.absences.has_recent(grace, clock::now());
    (Part::merge(parts.into_iter().flatten(), &wanted), complete)
}

/// Serves a peer's query. An undecodable one is refused.
pub(crate) fn serve(context: &Context, body: &[u8], responder: Responder) {
    if let Ok(query) = serde_json::from_slice(body) {
        survey(context, query, Box::new(move |part| responder.answer(part.encode())));
    }
}

/// Sends a query to every shard of this node.
fn survey(context: &Context, Query { namespace, room, wanted }: Query, finish: Finish) {
    let survey = Arc::new(Survey::new(RoomKey::new(&namespace, &room), wanted, finish));
    context.shards.iter().for_each(|shard| shard.send(Message::Handler(HandlerMessage::Survey(survey.clone()))));
}
