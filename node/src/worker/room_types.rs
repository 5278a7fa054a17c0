//! Distinguishes the room named by the number 7 from the room named by the string "7", as Node.js does. On the nodes,
//! both share one name, one history and one member list.
//!
//! A join or a broadcast therefore states its room's type: number, string or none. No type, as from the HTTP API,
//! matches both. A socket's type is recorded by also joining it to a hidden room, called a *mark*, so session recovery
//! restores the type along with the socket's other rooms.
//!
//! Invariant: for each room name, a socket is in at most one such hidden room, and only while it is in the room itself.

use std::{borrow::Cow, collections::BTreeMap, iter::repeat};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The prefixes of the hidden rooms that record whether a socket joined a room by number (7), by string ("7") or both.
/// They must not change, because they are stored.
const ONLY_NUMBER: &str = "\0N.";
const ONLY_TEXT: &str = "\0T.";
const BOTH: &str = "\0B.";
/// The prefixes that state whether a room name is a number or a string, in worker frames about a single socket.
const AS_NUMBER: &str = "\0type n ";
const AS_TEXT: &str = "\0type t ";
/// The prefix of a metadata entry at the end of an operation's `except` list. The entry is not a room: it encodes
/// whether each of the operation's room names is a number or a string ([`Types`]).
const TRAILER: &str = "\0types ";
/// Frame flags that state whether an operation's first room name is a number (7) or a string ("7"). They are used if no
/// other name needs a type. Types otherwise travel as an extra entry of `except`.
const NUMBER_FLAG: u8 = 32;
const TEXT_FLAG: u8 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RoomType {
    Number,
    Text,
}

impl RoomType {
    /// The hidden room of the sockets that joined `room` only with the other type, such as "7" instead of 7. An
    /// operation of this type must skip them.
    pub(crate) fn foreign_mark(self, room: &str) -> String {
        [if self == RoomType::Number { ONLY_TEXT } else { ONLY_NUMBER }, room].concat()
    }

    /// Whether `name`, an entry of a stored message's `except` list, excludes the sockets that joined the room only
    /// with this type. A message to the room "7", for example, excludes those that joined only the number 7.
    pub(crate) fn is_excepted_by(self, name: &str) -> bool {
        name.starts_with(if self == RoomType::Number { ONLY_NUMBER } else { ONLY_TEXT })
    }
}

pub(crate) fn is_mark(name: &str) -> bool {
    name.starts_with('\0') && [ONLY_NUMBER, ONLY_TEXT, BOTH].iter().any(|prefix| name.starts_with(prefix))
}

/// Whether `name` could be a JavaScript number converted to a string. For any other room name the type is ignored.
fn may_be_number(name: &str) -> bool {
    matches!(name.as_bytes().first(), Some(b'0'..=b'9' | b'-')) || matches!(name, "Infinity" | "NaN")
}

/// Splits a room name, as a worker sends it for a single socket, into the plain name and the type that its prefix
/// states.
pub(crate) fn parse_name(name: &str) -> (&str, Option<RoomType>) {
    let typed = |prefix, kind| Some((name.strip_prefix(prefix).filter(|rest| may_be_number(rest))?, Some(kind)));
    typed(AS_NUMBER, RoomType::Number).or_else(|| typed(AS_TEXT, RoomType::Text)).unwrap_or((name, None))
}

/// Prefixes a room name with its type, number or string. This reverses [`parse_name`].
pub(crate) fn typed_name(name: &str, kind: Option<RoomType>) -> ByteString {
    [kind.map_or("", |kind| if kind == RoomType::Number { AS_NUMBER } else { AS_TEXT }), name].concat().into()
}

/// A join or a leave of one room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub(crate) joins: bool,
    pub(crate) kind: Option<RoomType>,
}

/// Whether a socket is in a room, and whether it joined with the name as a number (7), a string ("7") or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Member {
    No,
    /// The socket joined without stating a type. Leaving the room as a number or as a string removes it.
    Untyped,
    Only(RoomType),
    Both,
}

impl Member {
    /// Determines how a socket is a member of the room `name`. `is_in` tests whether the socket is in a given room,
    /// including the hidden rooms that record the type.
    pub(crate) fn of(name: &str, is_in: impl Fn(&str) -> bool) -> Member {
        if !is_in(name) {
            return Member::No;
        }
        let typed = [Member::Only(RoomType::Text), Member::Only(RoomType::Number), Member::Both];
        typed.into_iter().find(|it| it.mark(name).is_some_and(|mark| is_in(&mark))).unwrap_or(Member::Untyped)
    }

    /// Whether an operation on the room reaches this socket. `kind` is whether the operation names the room as a number
    /// or as a string. `None` matches both.
    pub(crate) fn matches(self, kind: Option<RoomType>) -> bool {
        match self {
            Member::No => false,
            Member::Only(own) => kind.is_none_or(|kind| kind == own),
            Member::Untyped | Member::Both => true,
        }
    }

    pub(crate) fn after(self, Step { joins, kind }: Step) -> Member {
        match (self, joins, kind) {
            (_, _, _) if self.matches(kind) == joins => self,
            (Member::No, true, _) => kind.map_or(Member::Untyped, Member::Only),
            (_, true, _) => Member::Both,
            (Member::Both, false, Some(RoomType::Number)) => Member::Only(RoomType::Text),
            (Member::Both, false, Some(RoomType::Text)) => Member::Only(RoomType::Number),
            (_, false, _) => Member::No,
        }
    }

    pub(crate) fn mark(self, name: &str) -> Option<String> {
        let prefix = match self {
            Member::No | Member::Untyped => return None,
            Member::Only(RoomType::Number) => ONLY_NUMBER,
            Member::Only(RoomType::Text) => ONLY_TEXT,
            Member::Both => BOTH,
        };
        may_be_number(name).then(|| [prefix, name].concat())
    }

    /// The joins that recreate this membership, each given by the type of its room name: number, string or `None`.
    pub(crate) fn kinds(self) -> &'static [Option<RoomType>] {
        match self {
            Member::No => &[],
            Member::Untyped => &[None],
            Member::Only(RoomType::Number) => &[Some(RoomType::Number)],
            Member::Only(RoomType::Text) => &[Some(RoomType::Text)],
            Member::Both => &[Some(RoomType::Number), Some(RoomType::Text)],
        }
    }
}

/// The rooms that a bulk join or leave makes one socket join, and those that it makes the socket leave. Both lists
/// include the hidden rooms that record whether a name is a number or a string.
pub(crate) fn effects<'a>(
    rooms: impl Iterator<Item = (&'a str, Option<RoomType>)>,
    joins: bool,
    is_in: impl Fn(&str) -> bool,
) -> (Vec<String>, Vec<String>) {
    let mut members = BTreeMap::new();
    for (name, kind) in rooms {
        let [_, after] = members.entry(name).or_insert_with(|| [Member::of(name, &is_in); 2]);
        *after = after.after(Step { joins, kind });
    }
    let (mut joined, mut left) = (Vec::new(), Vec::new());
    for (name, [before, after]) in members {
        joined.extend(joins.then(|| name.to_owned()));
        left.extend((after == Member::No).then(|| name.to_owned()));
        if before != after {
            joined.extend(after.mark(name));
            left.extend(before.mark(name));
        }
    }
    (joined, left)
}

/// Selects one of an operation's lists of room names.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    Rooms,
    Except,
    /// The rooms that a bulk operation makes its sockets join or leave.
    Changed,
}

/// Whether each room name in an operation is a number or a string, with one letter per name: `n` for a number, `t` for
/// a string, `-` or no letter for neither. Commas separate the operation's lists of rooms, in the order of [`Part`].
///
/// The single letter `s` marks a list of socket ids, as in python-socketio's calls that take a `sid`. Such an id
/// selects only that socket, and not the other members of a room with the same name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Types(Cow<'static, str>);

impl Types {
    /// Reads the room types of an operation from the frame's `flags`, or else from the last entry of `except`, which it
    /// removes.
    pub(super) fn take(except: &mut Vec<ByteString>, flags: u8) -> Types {
        if flags & (NUMBER_FLAG | TEXT_FLAG) != 0 {
            return Types(Cow::Borrowed(if flags & NUMBER_FLAG == 0 { "t" } else { "n" }));
        }
        let trailer = except.pop_if(|last| last.starts_with(TRAILER));
        trailer.map_or_else(Types::default, |trailer| Types(trailer[TRAILER.len()..].to_owned().into()))
    }

    /// Encodes the room types as the returned frame flags or as an extra entry of `except`. This reverses
    /// [`Types::take`].
    pub(super) fn put(&self, except: &mut Vec<ByteString>, has_flags: bool) -> u8 {
        match &*self.0 {
            "" => {}
            "n" if has_flags => return NUMBER_FLAG,
            "t" if has_flags => return TEXT_FLAG,
            types => except.push([TRAILER, types].concat().into()),
        }
        0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn has_ids(&self, part: Part) -> bool {
        self.letters(part) == "s"
    }

    fn letters(&self, part: Part) -> &str {
        if self.is_empty() { "" } else { self.0.split(',').nth(part as usize).unwrap_or_default() }
    }

    /// Pairs each room name in `names`, the operation's list `part`, with its type: number, string or none.
    pub(crate) fn of<'a, N: AsRef<str>>(
        &'a self,
        part: Part,
        names: &'a [N],
    ) -> impl Iterator<Item = (&'a str, Option<RoomType>)> {
        names.iter().map(N::as_ref).zip(self.letters(part).bytes().chain(repeat(b'-'))).map(|(name, letter)| {
            match letter {
                b'n' if may_be_number(name) => (name, Some(RoomType::Number)),
                b't' if may_be_number(name) => (name, Some(RoomType::Text)),
                _ => (name, None),
            }
        })
    }

    /// Whether an operation for `rooms` minus `except` selects the socket `id`. Empty `rooms` means all sockets.
    /// `member` returns the socket's membership in a room.
    pub(crate) fn selects<N: AsRef<str>>(
        &self,
        rooms: &[N],
        except: &[N],
        id: &str,
        member: impl Fn(&str) -> Member,
    ) -> bool {
        let is_in_any = |part, names| {
            self.of(part, names)
                .any(|(name, kind)| if self.has_ids(part) { name == id } else { member(name).matches(kind) })
        };
        (rooms.is_empty() || is_in_any(Part::Rooms, rooms)) && !is_in_any(Part::Except, except)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_survive_their_encoding_with_and_without_flags() {
        for (types, has_flags, entries) in [("", true, 1), ("n", true, 1), ("t", false, 2), ("-n,t,n", true, 2)] {
            let mut except = vec![ByteString::from("a")];
            let flags = Types(types.into()).put(&mut except, has_flags);
            assert_eq!(except.len(), entries, "{types}");
            assert_eq!((&*Types::take(&mut except, flags).0, except.len()), (types, 1));
        }
    }
}
