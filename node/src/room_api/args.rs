//! Parses the arguments of the built-in events.
//!
//! Invariant: invalid arguments are refused with `bad_request`, naming the field and what is wrong with it.

use protocol::socketio::Args;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::fields::{Field, Fields};
use crate::{
    formats::envelope::{self, Name},
    shard::handler::{Event, Join, Refused},
};

/// The `room` field, with the names that clients may use for it by mistake. Ignoring such a name would send a publish
/// to the whole namespace.
const ROOM: Field = Field::guarded(
    "room",
    &[
        "roomid",
        "roomids",
        "roomname",
        "roomnames",
        "roomkey",
        "toroom",
        "to",
        "in",
        "channel",
        "channels",
        "topic",
        "group",
        "target",
        "recipient",
        "recipients",
        "touser",
        "socket",
    ],
);

pub(super) struct JoinArgs {
    pub(super) room: Name,
    pub(super) history: Option<HistoryOption>,
    pub(super) replay: Option<Replay>,
    pub(super) presence: bool,
    pub(super) positions: bool,
}

impl JoinArgs {
    pub(super) fn read(event: &Event<'_>) -> Result<JoinArgs, Refused> {
        const FIELDS: [Field; 5] = [
            ROOM,
            Field::guarded("history", &["last", "limit", "since", "epoch"]),
            Field::choice("replay", |value| matches!(value, r#""ack""# | r#""events""#)),
            Field::flag("presence", &[]),
            Field::flag("positions", &[]),
        ];
        let fields = Fields::read(event, &FIELDS)?;
        Ok(JoinArgs {
            room: fields.required("room")?,
            history: fields.optional("history")?,
            replay: fields.optional("replay")?,
            presence: fields.flag("presence")?,
            positions: fields.flag("positions")?,
        })
    }
}

/// The `history` option of `room:join`.
#[derive(Deserialize)]
pub(super) struct HistoryOption {
    last: Option<u32>,
    since: Option<u64>,
    epoch: Option<String>,
    /// Not supported in a join. It is parsed only so that the error can suggest `last` instead.
    limit: Option<u32>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Replay {
    Ack,
    Events,
}

/// The room of `room:leave` and `room:presence`.
pub(super) fn room_of(event: &Event<'_>) -> Result<Name, Refused> {
    Fields::read(event, &[ROOM])?.required("room")
}

pub(super) struct PublishArgs<'a> {
    pub(super) room: Option<Name>,
    /// Whether `room` is present but `null`, which probably means that the client passed an unset variable.
    pub(super) room_is_null: bool,
    pub(super) event: Name,
    pub(super) args: Option<&'a RawValue>,
    pub(super) echo: bool,
    pub(super) volatile: bool,
    pub(super) id: Option<String>,
}

impl<'a> PublishArgs<'a> {
    pub(super) fn read(event: &Event<'a>) -> Result<PublishArgs<'a>, Refused> {
        const FIELDS: [Field; 8] = [
            ROOM,
            Field::guarded("event", &[]),
            Field::guarded(
                "args",
                &["data", "payload", "arguments", "params", "message", "msg", "body", "text", "content"],
            ),
            Field::flag("echo", &[]),
            Field::flag("volatile", &[]),
            Field::plain("id"),
            Field::plain("rooms"),
            Field::plain("except"),
        ];
        let fields = Fields::read(event, &FIELDS)?;
        // Refuse `rooms` and `except`, which only the HTTP API supports. Ignoring them would send the message to
        // unintended recipients.
        for name in ["rooms", "except"] {
            if fields.optional::<&RawValue>(name)?.is_some() {
                let why = format!("unknown field {name:?}: a client publishes to all members of one \"room\"");
                return Err(Refused::bad_request(why));
            }
        }
        let room = fields.optional("room")?;
        Ok(PublishArgs {
            room_is_null: room.is_none() && fields.raw("room")?.or(fields.raw("rooms")?).is_some(),
            room,
            event: fields.required("event")?,
            args: fields.raw("args")?.filter(|args| args.get() != "null"),
            echo: fields.flag("echo")?,
            volatile: fields.flag("volatile")?,
            id: fields.optional("id")?,
        })
    }
}

pub(super) struct HistoryArgs {
    pub(super) room: Name,
    pub(super) limit: Option<u32>,
    pub(super) since: Option<u64>,
    pub(super) epoch: Option<String>,
    pub(super) reverse: bool,
}

impl HistoryArgs {
    pub(super) fn read(event: &Event<'_>) -> Result<HistoryArgs, Refused> {
        const FIELDS: [Field; 5] = [
            ROOM,
            Field::guarded("limit", &["last", "count"]),
            Field::guarded("since", &["offset", "after", "before", "cursor"]),
            Field::guarded("epoch", &[]),
            Field::flag("reverse", &["desc", "descending"]),
        ];
        let fields = Fields::read(event, &FIELDS)?;
        Ok(HistoryArgs {
            room: fields.required("room")?,
            limit: fields.optional("limit")?,
            since: fields.optional("since")?,
            epoch: fields.optional("epoch")?,
            reverse: fields.flag("reverse")?,
        })
    }
}

/// The token of `auth:refresh`.
pub(super) fn token_of(event: &Event<'_>) -> Result<String, Refused> {
    const FIELDS: [Field; 1] = [Field::plain("token")];
    Fields::read(event, &FIELDS)?.required("token")
}

/// Validates the `args` of a publish: an array with exactly one placeholder for each attachment of the packet.
pub(super) fn publish_args(event: &Event<'_>, array: Option<&RawValue>) -> Result<Args, Refused> {
    let attachments = event.attachments().len();
    let text = array.map_or("[]", RawValue::get);
    if attachments > 0 && !envelope::names_each_once(std::iter::once(text), attachments) {
        return Err(Refused::bad_request("args: every attachment has one placeholder, and stands in args"));
    }
    let Some(array) = array else { return Ok(Args::text("[]")) };
    event.args_in(array).ok_or_else(|| Refused::bad_request("args: an array"))
}

/// The arguments of a relayed event, checked to have exactly one placeholder for each attachment.
pub(super) fn relayed(event: &Event<'_>) -> Result<Args, Refused> {
    let args = event.args();
    if !args.attachments.is_empty() && !envelope::names_each_once(std::iter::once(&*args.json), args.attachments.len())
    {
        return Err(Refused::bad_request("every attachment has one placeholder"));
    }
    Ok(args)
}

/// Applies the client's `history` option to a join.
pub(super) fn with_history(join: Join<'_>, option: Option<HistoryOption>) -> Result<Join<'_>, Refused> {
    let Some(option) = option else { return Ok(join) };
    match option {
        HistoryOption { last: Some(last), since: None, epoch: None, .. } => Ok(join.last(last)),
        HistoryOption { last: None, since: Some(after), epoch: Some(epoch), .. } => Ok(join.since(after, &epoch)),
        HistoryOption { since: Some(_), epoch: None, .. } => {
            Err(Refused::bad_request("history.since: needs the epoch it belongs to"))
        }
        HistoryOption { last: None, limit: Some(_), .. } => {
            Err(Refused::bad_request("history: unknown field \"limit\": did you mean \"last\"?"))
        }
        HistoryOption { .. } => Err(Refused::bad_request("history: either {last} or {since, epoch}")),
    }
}
