//! The outcomes of a handler's requests, which are ignored, sent to a client as an ack, or passed to a closure.
//!
//! Invariants:
//! - An outcome is delivered once, after the call that made the request has returned.
//! - An outcome sent as an ack has the same format as the replies of the built-in events, and allocates only its text.

use std::{fmt, fmt::Write as _, sync::Arc};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{self, Position, Roster},
    wire::message::Frame,
};
use protocol::socketio::{Args, Parser};

use super::{Ack, BulkResult, Code, Refused, RoomList, Socket, Sockets, host::SocketHost, sockets};
use crate::{formats::envelope, shard::commands::CommandResult};

/// A request whose outcome has not arrived yet. Dropping it ignores the outcome; the request still runs.
pub struct Pending<'a, T> {
    gateway: &'a mut (dyn SocketHost + 'static),
    token: u64,
    convert: fn(Outcome) -> Result<T, Refused>,
}

impl<'a, T> Pending<'a, T> {
    pub(super) fn new(gateway: &'a mut (dyn SocketHost + 'static), token: u64) -> Pending<'a, T>
    where
        T: FromOutcome,
    {
        Pending { gateway, token, convert: T::from_outcome }
    }

    /// Sends the outcome as the reply to `ack`, in the format of the built-in events: `{ok: true, …}` or `{ok: false,
    /// code, …}`.
    pub fn answer(self, ack: impl Into<Option<Ack>>) {
        if let Some(ack) = ack.into() {
            self.gateway.then_ack(self.token, ack);
        }
    }

    /// Calls `then` with the outcome, on this thread. The socket may be gone by then ([`Socket::is_connected`]).
    pub fn then(self, then: impl FnOnce(&mut Socket<'_>, Result<T, Refused>) + 'static)
    where
        T: 'static,
    {
        let convert = self.convert;
        self.gateway.then_call(self.token, Box::new(move |socket, outcome| then(socket, outcome.and_then(convert))));
    }
}

impl<T> fmt::Debug for Pending<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Asked").field("question", &self.token).finish_non_exhaustive()
    }
}

/// The public form of an [`Outcome`].
pub(super) trait FromOutcome: Sized {
    fn from_outcome(outcome: Outcome) -> Result<Self, Refused>;
}

/// The position of a published message in its room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The epoch that the offset belongs to. Offsets are comparable only within one epoch.
    pub epoch: String,
    /// The message's offset, or `None` if it is not stored in history or went to several rooms.
    pub offset: Option<u64>,
}

impl FromOutcome for Published {
    fn from_outcome(outcome: Outcome) -> Result<Published, Refused> {
        let Outcome::Published(Position { lineage, n }) = outcome else { return Err(unexpected_outcome()) };
        Ok(Published { epoch: envelope::epoch(lineage), offset: (n > 0).then_some(n) })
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

impl FromOutcome for History {
    fn from_outcome(outcome: Outcome) -> Result<History, Refused> {
        let (Outcome::History(history) | Outcome::Joined(Joined { history, .. })) = outcome else {
            return Err(unexpected_outcome());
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

impl FromOutcome for Present {
    fn from_outcome(outcome: Outcome) -> Result<Present, Refused> {
        let Outcome::Presence(Roster { members, partial }) = outcome else { return Err(unexpected_outcome()) };
        Ok(Present { members: members.iter().map(ToString::to_string).collect(), partial })
    }
}

impl FromOutcome for Sockets {
    fn from_outcome(outcome: Outcome) -> Result<Sockets, Refused> {
        Ok(Sockets::of(&outcome.command_result()?))
    }
}

impl FromOutcome for RoomList {
    fn from_outcome(outcome: Outcome) -> Result<RoomList, Refused> {
        Ok(RoomList::of(&outcome.command_result()?))
    }
}

impl FromOutcome for BulkResult {
    fn from_outcome(outcome: Outcome) -> Result<BulkResult, Refused> {
        Ok(BulkResult::of(&outcome.command_result()?))
    }
}

/// The error for an outcome of the wrong kind, which is a bug and must not look like success.
fn unexpected_outcome() -> Refused {
    Refused::new(Code::Internal, "internal error; the operation may or may not have taken effect")
}

/// The result of a successful request.
pub(crate) enum Outcome {
    Published(Position),
    Joined(Joined),
    History(slot::History),
    Presence(Roster),
    /// A listing of sockets or rooms.
    Listed(CommandResult),
    /// The result of a bulk count, join, leave or disconnect.
    Bulk(CommandResult),
}

/// The result of a successful join.
pub(crate) struct Joined {
    pub(crate) room: RoomKey,
    pub(crate) history: slot::History,
    pub(crate) history_mode: HistoryMode,
}

/// How a join returns the room's history.
#[derive(Clone, Copy)]
pub(crate) enum HistoryMode {
    /// No history was requested.
    Nothing,
    /// The history is included in the reply.
    History,
    /// The history follows the reply as this many events.
    Replay(usize),
}

impl Outcome {
    fn command_result(self) -> Result<CommandResult, Refused> {
        let (Outcome::Listed(result) | Outcome::Bulk(result)) = self else { return Err(unexpected_outcome()) };
        Ok(result)
    }

    /// Formats the outcome as the ack of a built-in event, for a client with this parser.
    pub(crate) fn to_ack(&self, parser: Parser) -> Args {
        match self {
            Outcome::Published(stamp) if stamp.n == 0 => envelope::ack_args(r#"{"ok":true}"#, Vec::new()),
            Outcome::Published(Position { lineage, n }) => {
                let epoch = envelope::epoch(*lineage);
                let object = [r#"{"ok":true,"epoch":""#, &epoch, r#"","offset":"#, &n.to_string(), "}"].concat();
                envelope::ack_args(&object, Vec::new())
            }
            Outcome::Joined(joined) => joined.to_ack(parser),
            Outcome::History(history) => page(history, parser),
            Outcome::Presence(Roster { members, partial }) => {
                let members = json_array(members);
                envelope::ack_args(&format!(r#"{{"ok":true,"members":{members},"partial":{partial}}}"#), Vec::new())
            }
            Outcome::Listed(result) => envelope::ack_args(&sockets::listing_json(result), Vec::new()),
            Outcome::Bulk(result) => envelope::ack_args(&sockets::bulk_result_json(result), Vec::new()),
        }
    }
}

impl Joined {
    fn to_ack(&self, parser: Parser) -> Args {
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
        match self.history_mode {
            HistoryMode::Nothing => {}
            HistoryMode::Replay(replayed) => {
                let _ = write!(body, r#","replayed":{replayed}"#);
            }
            HistoryMode::History => {
                let items = envelope::items(frames(&history.frames), parser);
                let _ = write!(body, r#","history":{}"#, items.json);
                attachments = items.attachments;
            }
        }
        if let Some(members) = &history.members {
            let _ = write!(body, r#","members":{}"#, json_array(members));
        }
        body.push('}');
        envelope::ack_args(&body, attachments)
    }
}

fn page(history: &slot::History, parser: Parser) -> Args {
    let items = envelope::items(frames(&history.frames), parser);
    let (epoch, offset, complete) = (envelope::epoch(history.lineage), history.head, history.complete);
    let gap = if history.gap { r#","gap":true"# } else { "" };
    let json = items.json;
    let body =
        format!(r#"{{"ok":true,"epoch":"{epoch}","offset":{offset},"items":{json},"complete":{complete}{gap}}}"#);
    envelope::ack_args(&body, items.attachments)
}

/// Joins members, each already JSON text, into a JSON array.
fn json_array(members: &[ByteString]) -> String {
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
