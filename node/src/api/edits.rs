//! Handlers that remove or replace one message in a room's history.

use bytes::Bytes;
use mesh::room::RoomKey;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    access::Caller,
    parameters::{arguments, no_arguments, root},
    refusal::ApiError,
};
use crate::{
    formats::envelope::{self, EventName, Name},
    shard::{
        handler::{Args, Refused},
        stored_history::StoredHistory,
    },
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Message {
    #[serde(default = "root")]
    namespace: String,
    room: Name,
    /// The epoch that `offset` belongs to.
    epoch: String,
    /// The message's offset.
    offset: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Replacement {
    #[serde(default = "root")]
    namespace: String,
    room: Name,
    /// The epoch that `offset` belongs to.
    epoch: String,
    /// The message's offset.
    offset: u64,
    /// The new name of the event.
    event: Name,
    /// The new arguments. A binary argument is `{"$base64": "…"}`.
    #[serde(default = "no_arguments", deserialize_with = "arguments")]
    #[schemars(with = "Vec<serde_json::Value>")]
    args: Args,
}

/// The change is replicated.
#[derive(Serialize, JsonSchema)]
pub(super) struct EditAnswer {}

/// `POST /api/history/remove`
pub(super) async fn remove(caller: Caller, message: Message) -> Result<EditAnswer, ApiError> {
    edit(&caller, message, None).await
}

/// `POST /api/history/replace`
pub(super) async fn replace(caller: Caller, params: Replacement) -> Result<EditAnswer, ApiError> {
    let Replacement { namespace, room, epoch, offset, event, args } = params;
    caller.check_may_emit(&namespace)?;
    caller.state.node.check_event(&event, &args).map_err(Refused::from)?;
    let payload = envelope::payload(&namespace, EventName::new(&event, event.is_numeric()), None, &args);
    edit(&caller, Message { namespace, room, epoch, offset }, Some(payload)).await
}

async fn edit(caller: &Caller, message: Message, content: Option<Bytes>) -> Result<EditAnswer, ApiError> {
    let Message { namespace, room, epoch, offset } = message;
    // This validates the namespace.
    drop(caller.emitter(&namespace)?);
    let history = StoredHistory::of(&caller.state.context);
    let is_found = history.edit(&RoomKey::new(&namespace, &room), (&epoch, offset), content).await?;
    is_found
        .then_some(EditAnswer {})
        .ok_or_else(|| ApiError::not_found("the room has no message at this epoch and offset"))
}
