//! `publish` and `emit`: a backend speaks to clients.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    access::Caller,
    parameters::{Names, Whom, arguments, no_arguments, nullable, root},
    refusal::{Refusal, RefusalBody},
    sockets::{PATIENCE, Partial},
};
use crate::{
    shard::handler::{Args, Published},
    util::envelope::{self, Name},
};

/// How long clients may take to answer, by default and at most.
const ACK_TIMEOUT_MS: u64 = 5_000;
const ACK_TIMEOUT_MS_MAX: u64 = 30_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Publish {
    #[serde(default = "root")]
    namespace: String,
    /// To this room. Without `room` and `rooms` it goes to everybody in the namespace.
    #[serde(default, deserialize_with = "nullable")]
    #[schemars(with = "Option<Name>")]
    room: Option<Option<Name>>,
    /// To these rooms, at most 2,048. A socket in several of them gets it once.
    #[serde(default, deserialize_with = "nullable")]
    #[schemars(with = "Option<Vec<Name>>")]
    rooms: Option<Option<Vec<Name>>>,
    /// But not to the members of this room, or of these. A socket's id is a room.
    except: Option<Names>,
    /// The event that clients receive.
    event: Name,
    /// Its arguments. A binary one is `{"$base64": "…"}`.
    #[serde(default = "no_arguments", deserialize_with = "arguments")]
    #[schemars(with = "Vec<serde_json::Value>")]
    args: Args,
    /// A repeat with the same id in the same room within two minutes has no effect, and gets the first answer. At most 64
    /// bytes.
    id: Option<String>,
    /// It is kept in no history, and has no order against others.
    #[serde(default)]
    volatile: bool,
}

/// Where a message stands.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum PublishAnswer {
    /// It went to several rooms: what became of it in each, in their order.
    Rooms { results: Vec<RoomResult> },
    /// It went to one.
    Room(Place),
}

/// Where a message stands in a room; empty if it is kept in no history.
#[derive(Serialize, JsonSchema)]
pub(super) struct Place {
    /// The unbroken history that the offset belongs to.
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
pub(super) async fn publish(caller: Caller, publish: Publish) -> Result<PublishAnswer, Refusal> {
    let Publish { namespace, room, rooms, except, event, args, id, volatile } = publish;
    caller.may_speak(&namespace)?;
    let mut speech = caller.of(&namespace)?.numeric_event(event.is_numeric());
    let has_recipients = room.is_some() || rooms.is_some();
    let (room, rooms) = (room.flatten(), rooms.flatten());
    let to = match (&room, &rooms) {
        (None, None) if has_recipients => {
            return Err(Refusal::bad_request(
                "room or rooms is null; leave both out to publish to the whole namespace",
            ));
        }
        (Some(_), Some(_)) => return Err(Refusal::bad_request("either room or rooms")),
        (None, Some(rooms)) if rooms.is_empty() => {
            return Err(Refusal::bad_request("rooms: names none; without it everybody in the namespace is meant"));
        }
        (room, rooms) => room.iter().chain(rooms.iter().flatten()),
    };
    speech = to.fold(speech, |speech, room| speech.to(room));
    speech = except.iter().flat_map(Names::as_slice).fold(speech, |speech, room| speech.except(room));
    if volatile {
        speech = speech.volatile();
    }
    if let Some(id) = &id {
        speech = speech.id(id);
    }
    let Some(rooms) = rooms else { return Ok(PublishAnswer::Room(speech.publish(&event, &args).await?.into())) };
    let outcomes = speech.publish_each(&event, &args).await?;
    let result = |(room, outcome): (Name, Result<Published, _>)| {
        let outcome = match outcome {
            Ok(published) => Outcome::Published(published.into()),
            Err(why) => Outcome::Refused(Refusal::from(why).body()),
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
    /// To the socket of this id.
    socket: Option<String>,
    /// To all sockets of this user.
    user: Option<Name>,
    /// The event that clients receive.
    event: Name,
    /// Its arguments. A binary one is `{"$base64": "…"}`.
    #[serde(default = "no_arguments", deserialize_with = "arguments")]
    #[schemars(with = "Vec<serde_json::Value>")]
    args: Args,
    /// Wait for the clients' answers.
    #[serde(default)]
    ack: bool,
    /// How long, at most 30,000; 5,000 if left out.
    timeout_ms: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct EmitAnswer {
    /// Sockets that it was sent to; `null` if there was too much else to count.
    delivered: Option<u64>,
    /// With `ack`: the first argument of each answer, in the order in which they came. Who did not answer in time has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<serde_json::Value>>")]
    acks: Option<Vec<Box<RawValue>>>,
    #[serde(flatten)]
    partial: Partial,
}

/// `POST /api/emit`
pub(super) async fn emit(caller: Caller, emit: Emit) -> Result<EmitAnswer, Refusal> {
    let Emit { namespace, socket, user, event, args, ack, timeout_ms } = emit;
    caller.may_speak(&namespace)?;
    let speech = caller.to(&namespace, Whom { socket, user, room: None })?.numeric_event(event.is_numeric());
    if !ack {
        if timeout_ms.is_some() {
            return Err(Refusal::bad_request("timeout_ms: means nothing without ack"));
        }
        speech.clone().publish(&event, &args).await?;
        // Taken out of no room, they are counted behind what they were sent: whoever hears of it may send them away through any
        // node. It was sent: that nobody counted must not look as if it was not.
        let there = speech.sockets_leave(&[], PATIENCE).await.ok();
        let (delivered, unheard) = there.map(|there| (there.sockets, there.unheard)).unzip();
        return Ok(EmitAnswer { delivered, acks: None, partial: unheard.unwrap_or_default().into() });
    }
    let timeout_ms = timeout_ms.unwrap_or(ACK_TIMEOUT_MS);
    if !(1..=ACK_TIMEOUT_MS_MAX).contains(&timeout_ms) {
        return Err(Refusal::bad_request(format!("timeout_ms: 1 to {ACK_TIMEOUT_MS_MAX}")));
    }
    let answers = speech.ask(&event, &args, Duration::from_millis(timeout_ms)).await?;
    let acks = answers.answers.iter().filter_map(first).collect();
    Ok(EmitAnswer { delivered: Some(answers.asked as u64), acks: Some(acks), partial: answers.unheard.into() })
}

/// The first argument of an answer; `null` if it has none.
fn first(answer: &Args) -> Option<Box<RawValue>> {
    let text = envelope::to_text(answer);
    let arguments: Vec<&RawValue> = serde_json::from_str(&text).ok()?;
    Some(arguments.first().map_or_else(|| RawValue::NULL.to_owned(), |first| (*first).to_owned()))
}
