//! The outcomes of a handler's requests, which are ignored, sent to a client as an ack, or passed to a closure.
//!
//! Invariants:
//! - An outcome is delivered once, after the call that made the request has returned.
//! - An outcome sent as an ack has the same format as the replies of the built-in events, and allocates only its text.

use std::{fmt, fmt::Write as _, marker::PhantomData, sync::Arc};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{self, Roster, Stamp},
    wire::message::Frame,
};
use protocol::socketio::{Args, Parser};

use super::{Ack, Code, Reached, Refused, RoomList, Socket, Sockets, sockets};
use crate::{
    shard::{
        commands::Carried,
        gateway::{Gateway, PendingRequests},
    },
    util::envelope,
};

/// A request whose outcome has not arrived yet. Dropping it ignores the outcome; the request still runs.
pub struct Asked<'a, T> {
    pending: &'a mut PendingRequests,
    question: u64,
    outcome: PhantomData<fn() -> T>,
}

impl<'a, T> Asked<'a, T> {
    pub(crate) fn new(gateway: &'a mut Gateway, question: u64) -> Asked<'a, T> {
        Asked { pending: gateway.pending_mut(), question, outcome: PhantomData }
    }

    /// Sends the outcome as the reply to `ack`, in the format of the built-in events: `{ok: true, …}` or `{ok: false,
    /// code, …}`.
    pub fn answer(self, ack: impl Into<Option<Ack>>) {
        if let Some(ack) = ack.into() {
            self.pending.set_then(self.question, Then::Ack(ack));
        }
    }

    fn call(self, call: Call) {
        self.pending.set_then(self.question, Then::Call(call));
    }
}

impl Asked<'_, Published> {
    /// Calls `then` with the outcome, on this thread. The socket may be gone by then ([`Socket::is_connected`]).
    pub fn then(self, then: impl FnOnce(&mut Socket<'_>, Result<Published, Refused>) + 'static) {
        self.call(Box::new(|socket, outcome| then(socket, outcome.and_then(|outcome| Published::of(&outcome)))));
    }
}

impl Asked<'_, History> {
    /// Calls `then` with the outcome, on this thread. The socket may be gone by then ([`Socket::is_connected`]).
    pub fn then(self, then: impl FnOnce(&mut Socket<'_>, Result<History, Refused>) + 'static) {
        self.call(Box::new(|socket, outcome| then(socket, outcome.and_then(History::of))));
    }
}

impl Asked<'_, Present> {
    /// Calls `then` with the outcome, on this thread. The socket may be gone by then ([`Socket::is_connected`]).
    pub fn then(self, then: impl FnOnce(&mut Socket<'_>, Result<Present, Refused>) + 'static) {
        self.call(Box::new(|socket, outcome| then(socket, outcome.and_then(Present::of))));
    }
}

impl Asked<'_, Sockets> {
    /// Calls `then` with the outcome, on this thread. The socket may be gone by then ([`Socket::is_connected`]).
    pub fn then(self, then: impl FnOnce(&mut Socket<'_>, Result<Sockets, Refused>) + 'static) {
        self.call(Box::new(|socket, outcome| {
            then(socket, outcome.and_then(|outcome| Ok(Sockets::of(&outcome.carried()?))));
        }));
    }
}

impl Asked<'_, RoomList> {
    pub(super) fn then(self, then: impl FnOnce(&mut Socket<'_>, Result<RoomList, Refused>) + 'static) {
        self.call(Box::new(|socket, outcome| {
            then(socket, outcome.and_then(|outcome| Ok(RoomList::of(&outcome.carried()?))));
        }));
    }
}

impl Asked<'_, Reached> {
    /// Calls `then` with the outcome, on this thread. The socket may be gone by then ([`Socket::is_connected`]).
    pub fn then(self, then: impl FnOnce(&mut Socket<'_>, Result<Reached, Refused>) + 'static) {
        self.call(Box::new(|socket, outcome| {
            then(socket, outcome.and_then(|outcome| Ok(Reached::of(&outcome.carried()?))));
        }));
    }
}

impl<T> fmt::Debug for Asked<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Asked").field("question", &self.question).finish_non_exhaustive()
    }
}

/// The position of a published message in its room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The epoch that the offset belongs to. Offsets are comparable only within one epoch.
    pub epoch: String,
    /// The message's offset, or `None` if it is not stored in history or went to several rooms.
    pub offset: Option<u64>,
}

impl Published {
    fn of(outcome: &Outcome) -> Result<Published, Refused> {
        match outcome {
            Outcome::Published(stamp) => Ok(Published {
                epoch: envelope::epoch(stamp.lineage),
                offset: Some(stamp.n).filter(|offset| *offset > 0),
            }),
            Outcome::Joined(_)
            | Outcome::History(_)
            | Outcome::Presence(_)
            | Outcome::Listed(_)
            | Outcome::Reached(_) => Err(another()),
        }
    }
}

/// A page of a room's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The room's current epoch. Offsets are comparable only within one epoch.
    pub epoch: String,
    /// The room's newest offset.
    pub offset: u64,
    /// The requested events, oldest first unless read in reverse.
    pub items: Vec<Item>,
    /// Whether there are no further events in the direction of reading.
    pub complete: bool,
    /// Whether events between the requested position and the first item are no longer retained.
    pub gap: bool,
}

/// An event that was published to a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The event's offset in the room.
    pub offset: u64,
    /// The epoch that the offset belongs to.
    pub epoch: String,
    /// The event's name.
    pub event: String,
    /// The event's arguments.
    pub args: Args,
    /// When the event was published, in Unix milliseconds.
    pub time_ms: u64,
    /// The user who published the event.
    pub from: Option<String>,
}

impl History {
    fn of(outcome: Outcome) -> Result<History, Refused> {
        let history = match outcome {
            Outcome::History(history) => history,
            Outcome::Joined(joined) => joined.history,
            Outcome::Published(_) | Outcome::Presence(_) | Outcome::Listed(_) | Outcome::Reached(_) => {
                return Err(another());
            }
        };
        let items = history.frames.iter().filter_map(|frame| Item::of(frame)).collect();
        let (epoch, offset) = (envelope::epoch(history.lineage), history.head);
        let gap = history.gap || history.recovered == Some(false);
        Ok(History { epoch, offset, items, complete: history.complete, gap })
    }
}

impl Item {
    pub(super) fn of(frame: &Frame) -> Option<Item> {
        let (event, args) = envelope::opened(frame)?;
        let from = Some(frame.from.to_string()).filter(|from| !from.is_empty());
        let epoch = envelope::epoch(frame.lineage);
        Some(Item { offset: frame.n, epoch, event, args, time_ms: frame.time_ms, from })
    }
}

/// The members that joined a room with presence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Present {
    /// Each member as the JSON text of an object with `id`, and with `user` and `info` if they are known.
    pub members: Vec<String>,
    /// Whether a node was unreachable, so that the list may lack members or include some that have left.
    pub partial: bool,
}

impl Present {
    fn of(outcome: Outcome) -> Result<Present, Refused> {
        match outcome {
            Outcome::Presence(Roster { members, partial }) => {
                Ok(Present { members: members.iter().map(ToString::to_string).collect(), partial })
            }
            Outcome::Published(_)
            | Outcome::Joined(_)
            | Outcome::History(_)
            | Outcome::Listed(_)
            | Outcome::Reached(_) => Err(another()),
        }
    }
}

/// The error for an outcome of the wrong kind, which is a bug and must not look like success.
fn another() -> Refused {
    Refused::new(Code::Internal, "internal error; the operation may or may not have taken effect")
}

/// A closure that receives an outcome.
pub(crate) type Call = Box<dyn FnOnce(&mut Socket<'_>, Result<Outcome, Refused>)>;

/// The recipient of a request's outcome.
pub(crate) enum Then {
    /// The outcome is ignored.
    Nothing,
    /// The client that waits for this ack.
    Ack(Ack),
    /// A closure of the handler.
    Call(Call),
    /// The group request with this token, which this request is part of.
    Part(u64),
    /// The join command with this index, which this join is part of.
    Order(usize),
    /// The barrier with this id, which waits for the room's earlier messages.
    Settled(u64),
    /// A session recovery, which is rejoining the room.
    Return,
}

/// The result of a successful request.
pub(crate) enum Outcome {
    Published(Stamp),
    Joined(Joined),
    History(slot::History),
    Presence(Roster),
    /// A listing of sockets or rooms.
    Listed(Carried),
    /// The result of a bulk count, join, leave or disconnect.
    Reached(Carried),
}

/// The result of a successful join.
pub(crate) struct Joined {
    pub(crate) room: RoomKey,
    pub(crate) history: slot::History,
    pub(crate) shows: Shows,
}

/// How a join returns the room's history.
#[derive(Clone, Copy)]
pub(crate) enum Shows {
    /// No history was requested.
    Nothing,
    /// The history is included in the reply.
    History,
    /// The history follows the reply as this many events.
    Replay(usize),
}

impl Outcome {
    fn carried(self) -> Result<Carried, Refused> {
        match self {
            Outcome::Listed(carried) | Outcome::Reached(carried) => Ok(carried),
            Outcome::Published(_) | Outcome::Joined(_) | Outcome::History(_) | Outcome::Presence(_) => Err(another()),
        }
    }

    /// Formats the outcome as the ack of a built-in event, for a client with this parser.
    pub(crate) fn answer(&self, parser: Parser) -> Args {
        match self {
            Outcome::Published(stamp) if stamp.n == 0 => envelope::answer(r#"{"ok":true}"#, Vec::new()),
            Outcome::Published(Stamp { lineage, n }) => {
                let epoch = envelope::epoch(*lineage);
                let object = [r#"{"ok":true,"epoch":""#, &epoch, r#"","offset":"#, &n.to_string(), "}"].concat();
                envelope::answer(&object, Vec::new())
            }
            Outcome::Joined(joined) => joined.answer(parser),
            Outcome::History(history) => page(history, parser),
            Outcome::Presence(Roster { members, partial }) => {
                let members = listed(members);
                envelope::answer(&format!(r#"{{"ok":true,"members":{members},"partial":{partial}}}"#), Vec::new())
            }
            Outcome::Listed(carried) => envelope::answer(&sockets::listed(carried), Vec::new()),
            Outcome::Reached(carried) => envelope::answer(&sockets::reached(carried), Vec::new()),
        }
    }
}

impl Joined {
    fn answer(&self, parser: Parser) -> Args {
        let history = &self.history;
        // Serializing a string cannot fail.
        let name = serde_json::to_string(self.room.room()).unwrap_or_default();
        let (epoch, offset) = (envelope::epoch(history.lineage), history.head);
        let mut body = format!(r#"{{"ok":true,"room":{name},"epoch":"{epoch}","offset":{offset}"#);
        let mut attachments = Vec::new();
        // Writing to a string cannot fail.
        if let Some(recovered) = history.recovered {
            let _ = write!(body, r#","recovered":{recovered}"#);
        }
        if !history.complete {
            body.push_str(r#","complete":false"#);
        }
        match self.shows {
            Shows::Nothing => {}
            Shows::Replay(replayed) => {
                let _ = write!(body, r#","replayed":{replayed}"#);
            }
            Shows::History => {
                let items = envelope::items(frames(&history.frames), parser);
                let _ = write!(body, r#","history":{}"#, items.json);
                attachments = items.attachments;
            }
        }
        if let Some(members) = &history.members {
            let _ = write!(body, r#","members":{}"#, listed(members));
        }
        body.push('}');
        envelope::answer(&body, attachments)
    }
}

fn page(history: &slot::History, parser: Parser) -> Args {
    let items = envelope::items(frames(&history.frames), parser);
    let (epoch, offset, complete) = (envelope::epoch(history.lineage), history.head, history.complete);
    let gap = if history.gap { r#","gap":true"# } else { "" };
    let json = items.json;
    let body =
        format!(r#"{{"ok":true,"epoch":"{epoch}","offset":{offset},"items":{json},"complete":{complete}{gap}}}"#);
    envelope::answer(&body, items.attachments)
}

/// Joins members, each already JSON text, into a JSON array.
fn listed(members: &[ByteString]) -> String {
    let length = members.iter().map(|member| member.len() + 1).sum::<usize>() + 2;
    let mut out = String::with_capacity(length);
    out.push('[');
    for (at, member) in members.iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        out.push_str(member);
    }
    out.push(']');
    out
}

fn frames(frames: &[Arc<Frame>]) -> impl Iterator<Item = &Frame> {
    frames.iter().map(AsRef::as_ref)
}
