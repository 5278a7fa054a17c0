//! Handlers of `publish` and `emit`, with which a backend sends events to clients.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    access::Caller,
    parameters::{Names, Selector, arguments, no_arguments, nullable, root},
    refusal::{ApiError, RefusalBody},
    sockets::{NODE_TIMEOUT, Partial},
};
use crate::{
    formats::envelope::{self, Name},
    runtime::mailbox::send_with_others,
    shard::handler::{Args, Published},
};

/// The default time that clients have to ack. `ACK_TIMEOUT_MS_MAX` is the upper limit.
const ACK_TIMEOUT_MS: u64 = 5_000;
const ACK_TIMEOUT_MS_MAX: u64 = 30_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Publish {
    #[serde(default = "root")]
    namespace: String,
    /// The target room. Without `room` and `rooms`, the event goes to the whole namespace.
    #[serde(default, deserialize_with = "nullable")]
    #[schemars(with = "Option<Name>")]
    room: Option<Option<Name>>,
    /// The target rooms, at most 2,048. A socket in several of them receives the event once.
    #[serde(default, deserialize_with = "nullable")]
    #[schemars(with = "Option<Vec<Name>>")]
    rooms: Option<Option<Vec<Name>>>,
    /// Exclude the members of this room or these rooms. A socket id also names a room.
    except: Option<Names>,
    /// The name of the event that clients receive.
    event: Name,
    /// The event's arguments. A binary argument is `{"$base64": "…"}`.
    #[serde(default = "no_arguments", deserialize_with = "arguments")]
    #[schemars(with = "Vec<serde_json::Value>")]
    args: Args,
    /// An idempotency key of at most 64 bytes. A repeat in the same room within two minutes has no effect and returns
    /// the first result.
    id: Option<String>,
    /// Do not store the event in the history or order it relative to other events.
    #[serde(default)]
    volatile: bool,
}

/// The result of a publish.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum PublishAnswer {
    /// For a publish to `rooms`: the result for each room, in request order.
    Rooms { results: Vec<RoomResult> },
    /// For any other publish: the event's position.
    Room(Place),
}

/// An event's position in a room. Empty if the event is not stored in the history.
#[derive(Serialize, JsonSchema)]
pub(super) struct Place {
    /// The epoch that the offset belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RoomResult {
    room: String,
    #[serde(flatten)]
    outcome: Outcome,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum Outcome {
    Refused(RefusalBody),
    Published(Place),
}

impl From<Published> for Place {
    fn from(Published { epoch, offset }: Published) -> Place {
        Place { epoch: offset.map(|_| epoch), offset }
    }
}

/// `POST /api/publish`
pub(super) async fn publish(caller: Caller, publish: Publish) -> Result<PublishAnswer, ApiError> {
    let Publish { namespace, room, rooms, except, event, args, id, volatile } = publish;
    caller.check_may_emit(&namespace)?;
    let mut emitter = caller.emitter(&namespace)?.numeric_event(event.is_numeric());
    let has_recipients = room.is_some() || rooms.is_some();
    let (room, rooms) = (room.flatten(), rooms.flatten());
    let to = match (&room, &rooms) {
        (None, None) if has_recipients => {
            return Err(ApiError::bad_request(
                "room or rooms is null; leave both out to publish to the whole namespace",
            ));
        }
        (Some(_), Some(_)) => return Err(ApiError::bad_request("give either room or rooms, not both")),
        (None, Some(rooms)) if rooms.is_empty() => {
            return Err(ApiError::bad_request("rooms: must not be empty; omit it to publish to the whole namespace"));
        }
        (room, rooms) => room.iter().chain(rooms.iter().flatten()),
    };
    emitter = to.fold(emitter, |emitter, room| emitter.to(room));
    emitter = except.iter().flat_map(Names::as_slice).fold(emitter, |emitter, room| emitter.except(room));
    if volatile {
        emitter = emitter.volatile();
    }
    if let Some(id) = &id {
        emitter = emitter.id(id);
    }
    let shards = &caller.state.context.shards;
    let Some(rooms) = rooms else {
        let reply = send_with_others(shards, || emitter.publish(&event, &args)).await;
        return Ok(PublishAnswer::Room(reply.await?.into()));
    };
    let outcomes = send_with_others(shards, || emitter.publish_each(&event, &args)).await.await?;
    let result = |(room, outcome): (Name, Result<Published, _>)| {
        let outcome = match outcome {
            Ok(published) => Outcome::Published(published.into()),
            Err(why) => Outcome::Refused(ApiError::from(why).body()),
        };
        RoomResult { room: room.into(), outcome }
    };
    Ok(PublishAnswer::Rooms { results: rooms.into_iter().zip(outcomes).map(result).collect() })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Emit {
    #[serde(default = "root")]
    namespace: String,
    /// The id of the target socket.
    socket: Option<String>,
    /// The user whose sockets all receive the event.
    user: Option<Name>,
    /// The name of the event that clients receive.
    event: Name,
    /// The event's arguments. A binary argument is `{"$base64": "…"}`.
    #[serde(default = "no_arguments", deserialize_with = "arguments")]
    #[schemars(with = "Vec<serde_json::Value>")]
    args: Args,
    /// Wait for the clients' acks.
    #[serde(default)]
    ack: bool,
    /// The milliseconds to wait for acks, at most 30,000. Defaults to 5,000.
    timeout_ms: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct EmitAnswer {
    /// The number of sockets that the event was sent to. `null` if the node was too busy to count them.
    delivered: Option<u64>,
    /// With `ack`: the first argument of each ack, in order of arrival. Clients that timed out have no entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<serde_json::Value>>")]
    acks: Option<Vec<Box<RawValue>>>,
    #[serde(flatten)]
    partial: Partial,
}

/// `POST /api/emit`
pub(super) async fn emit(caller: Caller, emit: Emit) -> Result<EmitAnswer, ApiError> {
    let Emit { namespace, socket, user, event, args, ack, timeout_ms } = emit;
    caller.check_may_emit(&namespace)?;
    let emitter = caller.target(&namespace, Selector { socket, user, room: None })?.numeric_event(event.is_numeric());
    if !ack {
        if timeout_ms.is_some() {
            return Err(ApiError::bad_request("timeout_ms: requires ack"));
        }
        emitter.clone().publish(&event, &args).await?;
        // Count the recipients with a `sockets_leave` of no rooms, which changes nothing but is ordered after the
        // event. So once the caller has the response, it can disconnect the sockets through any node without overtaking
        // the event. The event was already sent, so a failed count is not an error.
        let counted = emitter.sockets_leave(&[], NODE_TIMEOUT).await.ok();
        let (delivered, unreachable) = counted.map(|counted| (counted.sockets, counted.unheard)).unzip();
        return Ok(EmitAnswer { delivered, acks: None, partial: unreachable.unwrap_or_default().into() });
    }
    let timeout_ms = timeout_ms.unwrap_or(ACK_TIMEOUT_MS);
    if !(1..=ACK_TIMEOUT_MS_MAX).contains(&timeout_ms) {
        return Err(ApiError::bad_request(format!("timeout_ms: must be from 1 to {ACK_TIMEOUT_MS_MAX}")));
    }
    let answers = emitter.ask(&event, &args, Duration::from_millis(timeout_ms)).await?;
    let acks = answers.answers.iter().filter_map(first).collect();
    Ok(EmitAnswer { delivered: Some(answers.asked as u64), acks: Some(acks), partial: answers.unheard.into() })
}

/// The first argument of an ack, or JSON `null` if it has none.
fn first(answer: &Args) -> Option<Box<RawValue>> {
    let text = envelope::to_text(answer);
    let arguments: Vec<&RawValue> = serde_json::from_str(&text).ok()?;
    Some(arguments.first().map_or_else(|| RawValue::NULL.to_owned(), |first| (*first).to_owned()))
}
