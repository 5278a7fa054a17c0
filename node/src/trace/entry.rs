//! One step in the life of a connection. The node records it as a [`Note`], and the API returns it as an [`Entry`].

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    net::IpAddr,
};

use protocol::sid::Sid;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::cause::{Actor, Cause};

/// Longer names and texts are cut.
const NAME_BYTES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 512;

/// What happened. The kinds from `received` on appear only in a live trace, and `join` and `leave` also in a search for
/// their room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "TraceKind")]
pub(crate) enum Kind {
    Connect,
    Identify,
    Refuse,
    Upgrade,
    Move,
    Recover,
    RecoveryFailed,
    Disconnect,
    Close,
    Deploy,
    Stall,
    Crash,
    Exception,
    Unhandled,
    Join,
    Leave,
    Received,
    Queued,
    Written,
    Dropped,
    #[default]
    #[serde(other)]
    Notice,
}

/// The public name of a connection. Every node derives the same one, and it is too short to reveal the session id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, JsonSchema)]
#[schemars(with = "String")]
pub(crate) struct ConnectionId(u64);

impl ConnectionId {
    pub(crate) fn of(sid: &Sid) -> ConnectionId {
        ConnectionId(BuildHasherDefault::<DefaultHasher>::new().hash_one(sid) >> 16)
    }
}

impl Serialize for ConnectionId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { to.collect_str(&format_args!("{:012x}", self.0)) } else { self.0.serialize(to) }
    }
}

impl<'de> Deserialize<'de> for ConnectionId {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<ConnectionId, D::Error> {
        if !from.is_human_readable() {
            return u64::deserialize(from).map(ConnectionId);
        }
        let id = u64::from_str_radix(&String::deserialize(from)?, 16);
        id.map(ConnectionId).map_err(|_| D::Error::custom("connection must be 12 hexadecimal digits"))
    }
}

/// Whom a note concerns, as far as that is known.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Subject<'a> {
    pub(crate) connection: Option<ConnectionId>,
    pub(crate) address: Option<IpAddr>,
    pub(crate) forwarded_for: Option<IpAddr>,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) socket: Option<&'a str>,
    pub(crate) user: Option<&'a str>,
}

impl From<IpAddr> for Subject<'_> {
    fn from(address: IpAddr) -> Self {
        Subject { address: Some(address), ..Subject::default() }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Note<'a> {
    pub(super) kind: Kind,
    pub(super) subject: Subject<'a>,
    pub(super) cause: Option<(Actor, &'a str)>,
    pub(super) text: &'a str,
}

impl<'a> Note<'a> {
    pub(crate) fn new(kind: Kind, subject: Subject<'a>, text: &'a str) -> Note<'a> {
        Note { kind, subject, cause: None, text }
    }

    pub(crate) fn caused(kind: Kind, subject: Subject<'a>, cause: &'a Cause) -> Note<'a> {
        Note { kind, subject, cause: Some((cause.actor(), cause.code())), text: cause.text() }
    }

    /// A note that concerns no single connection.
    pub(crate) fn general(kind: Kind, text: &'a str) -> Note<'a> {
        Note::new(kind, Subject::default(), text)
    }

    pub(crate) fn has_client(&self) -> bool {
        self.subject.address.is_some()
    }

    pub(super) fn shortened(mut self) -> Note<'a> {
        for name in [&mut self.subject.namespace, &mut self.subject.user].into_iter().flatten() {
            *name = cut(name, NAME_BYTES_MAX);
        }
        Note { text: cut(self.text, TEXT_BYTES_MAX), ..self }
    }

    pub(crate) fn to_entry(self, time_us: u64) -> Entry {
        let Note {
            kind,
            subject: Subject { connection, address, forwarded_for, namespace, socket, user },
            cause,
            text,
        } = self.shortened();
        let (by, cause) = cause.unzip();
        let [namespace, socket, user, cause] = [namespace, socket, user, cause].map(|it| it.map(str::to_owned));
        let (time, text) = (time_us / 1_000, text.to_owned());
        Entry {
            time,
            kind,
            connection,
            address,
            forwarded_for,
            namespace,
            socket,
            user,
            by,
            cause,
            text,
            ..Entry::default()
        }
    }
}

/// The longest start of a text that has at most this many bytes.
pub(crate) fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

/// One line of a trace.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TraceEntry")]
pub(crate) struct Entry {
    /// In Unix milliseconds, by the clock of the node.
    pub(crate) time: u64,
    /// The name of the node.
    pub(crate) node: String,
    /// What happened.
    pub(crate) kind: Kind,
    /// The same for all entries of one connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) connection: Option<ConnectionId>,
    /// The client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<IpAddr>,
    /// The visitor's address according to a forwarding header that the node has not verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) forwarded_for: Option<IpAddr>,
    /// The socket's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    /// The socket's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) socket: Option<String>,
    /// The socket's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// Who closed or refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) by: Option<Actor>,
    /// Why, as a word for programs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    /// The entry in plain words, which may change between releases. For a join or a leave, it is the room.
    pub(crate) text: String,
    /// The name of an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) event: Option<String>,
    /// The id of an ack, or of an event that requests one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ack: Option<u64>,
    /// The first 4 KiB of a packet's JSON, if the live trace has requested payloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) payload: Option<String>,
}

impl Entry {
    /// The memory that the entry takes in a queue.
    pub(crate) fn weight(&self) -> usize {
        let texts = [&self.namespace, &self.socket, &self.user, &self.event, &self.payload];
        size_of::<Entry>() + self.text.len() + texts.into_iter().flatten().map(String::len).sum::<usize>()
    }
}

/// Selects the subjects that meet all given conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Filter {
    pub(crate) user: Option<String>,
    pub(crate) socket: Option<String>,
    pub(crate) address: Option<IpAddr>,
    pub(crate) connection: Option<ConnectionId>,
    /// A user, a socket id or a room.
    pub(crate) name: Option<String>,
    /// A subject does not have its rooms, so the record and the viewers check this condition themselves.
    pub(crate) room: Option<String>,
}

impl Filter {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Filter::default()
    }

    pub(super) fn matches(&self, subject: &Subject<'_>) -> bool {
        self.matches_in(subject, None)
    }

    /// Whether the filter names this room, and selects the subject as its member.
    pub(super) fn matches_member(&self, subject: &Subject<'_>, room: &str) -> bool {
        let wanted = self.room.as_deref().or(self.name.as_deref());
        wanted.is_some_and(|wanted| cut(wanted, TEXT_BYTES_MAX) == room) && self.matches_in(subject, Some(room))
    }

    fn matches_in(&self, subject: &Subject<'_>, room: Option<&str>) -> bool {
        let holds = |wanted: &Option<String>, actual: Option<&str>| wanted.is_none() || wanted.as_deref() == actual;
        let mut addresses = [subject.address, subject.forwarded_for].into_iter().flatten();
        holds(&self.user, subject.user)
            && holds(&self.socket, subject.socket)
            && (holds(&self.name, subject.user) || holds(&self.name, subject.socket) || holds(&self.name, room))
            && self.connection.is_none_or(|id| subject.connection == Some(id))
            && self.address.is_none_or(|wanted| addresses.any(|it| it.to_canonical() == wanted.to_canonical()))
    }
}
