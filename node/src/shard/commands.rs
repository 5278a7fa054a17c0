//! Cluster-wide commands, which list, move or disconnect sockets on all nodes.
//!
//! Each node executes a command on its own sockets, and the issuer gets the merged result. Handlers and the HTTP API
//! use the same commands.
//!
//! Invariants:
//! - A command takes effect after the messages that were acknowledged before it, on any node. So a client receives a
//!   last message before it is disconnected.
//! - Size is bounded: a node returns at most `PAGE_BYTES_MAX` at once, and flags that there is more.
//! - A page is a prefix of the remaining sockets in id order, so paging skips no socket that stays connected.

use bytestring::ByteString;
use mesh::{
    NodeId,
    wire::{
        request::Request,
        sockets::{self, Done, ListEntry},
    },
};

use crate::{
    shard::{
        audience::{Audience, text},
        disconnect::DisconnectScope,
    },
    worker::journal::{self, Effect, Entry, Journal},
};

/// Maximum number of entries in one page of a listing.
pub(crate) const PAGE_MAX: u32 = 1_000;
/// Maximum size of one page in bytes, both per node and after merging.
const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// Encodes [`DisconnectScope::Client`] in the mesh protocol: a disconnect command with that scope has this invalid room
/// name in its `except` list.
const WHOLE_CLIENT: &[u8] = b"\x01client";

/// Encodes `CommandAction::Flush`, which waits for earlier messages to be delivered, in the mesh protocol. It is sent
/// as a leave of this invalid room name, and of each of its rooms prefixed with this name.
const FLUSH: &str = "\0";

/// The action that a command applies to each selected socket.
#[derive(Clone, Debug)]
pub(crate) enum CommandAction {
    /// Lists the sockets whose ids follow `after`. A `limit` of 0 only counts them.
    List { after: ByteString, limit: u32 },
    /// Joins the sockets to these rooms, and completes when they have joined.
    Join(Vec<ByteString>),
    /// Removes the sockets from these rooms.
    Leave(Vec<ByteString>),
    /// Disconnects the sockets.
    Disconnect(DisconnectScope),
    /// Lists the sockets' rooms, each with the number of those sockets in it.
    Rooms { after: ByteString, limit: u32 },
    /// Waits until the sockets have received what was acknowledged so far in these rooms, or was sent to them directly.
    Flush(Vec<ByteString>),
}

/// An action on the sockets that an audience selects, on all nodes.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    /// The node that issued the command.
    pub(crate) issuer: NodeId,
    pub(crate) audience: Audience,
    pub(crate) action: CommandAction,
}

/// The merged result of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandResult {
    /// The combined result of the nodes that replied.
    pub(crate) done: Done,
    /// Names of the nodes that did not reply and are not known to be down.
    pub(crate) unreachable_nodes: Vec<String>,
}

impl Command {
    pub(super) fn encode(&self) -> bytes::Bytes {
        let prefixed: Vec<ByteString>;
        let action = match &self.action {
            CommandAction::List { after, limit } => sockets::Action::List { after: after.as_bytes(), limit: *limit },
            CommandAction::Join(rooms) => sockets::Action::Join { rooms: names(rooms) },
            CommandAction::Leave(rooms) => sockets::Action::Leave { rooms: names(rooms) },
            CommandAction::Disconnect(scope) => {
                sockets::Action::Disconnect { close: *scope != DisconnectScope::Namespace }
            }
            CommandAction::Rooms { after, limit } => sockets::Action::Rooms { after: after.as_bytes(), limit: *limit },
            CommandAction::Flush(rooms) => {
                let rooms = rooms.iter().map(|room| format!("{FLUSH}{room}").into());
                prefixed = std::iter::once(FLUSH.into()).chain(rooms).collect();
                sockets::Action::Leave { rooms: names(&prefixed) }
            }
        };
        let mut audience = self.audience.to_wire();
        if let CommandAction::Disconnect(DisconnectScope::Client) = self.action {
            audience.except.push(WHOLE_CLIENT);
        }
        Request::Sockets { audience, deed: action }.encode()
    }

    /// Converts a peer's command. Returns `None` if a name is not UTF-8.
    pub(crate) fn from_wire(
        issuer: NodeId,
        audience: &sockets::Audience<'_>,
        action: &sockets::Action<'_>,
    ) -> Option<Command> {
        let names = |rooms: &[&[u8]]| rooms.iter().map(|room| text(room)).collect::<Option<Vec<_>>>();
        let action = match action {
            sockets::Action::List { after, limit } => {
                CommandAction::List { after: text(after)?, limit: (*limit).min(PAGE_MAX) }
            }
            sockets::Action::Join { rooms } => CommandAction::Join(names(rooms)?),
            sockets::Action::Leave { rooms } if rooms.first() == Some(&FLUSH.as_bytes()) => {
                let rooms = rooms.iter().skip(1).map(|room| text(room.strip_prefix(FLUSH.as_bytes())?));
                CommandAction::Flush(rooms.collect::<Option<_>>()?)
            }
            sockets::Action::Leave { rooms } => CommandAction::Leave(names(rooms)?),
            sockets::Action::Disconnect { close: true } if audience.except.contains(&WHOLE_CLIENT) => {
                CommandAction::Disconnect(DisconnectScope::Client)
            }
            sockets::Action::Disconnect { close: true } => CommandAction::Disconnect(DisconnectScope::Connection),
            sockets::Action::Disconnect { close: false } => CommandAction::Disconnect(DisconnectScope::Namespace),
            sockets::Action::Rooms { after, limit } => {
                CommandAction::Rooms { after: text(after)?, limit: (*limit).min(PAGE_MAX) }
            }
        };
        Some(Command { issuer, audience: Audience::from_wire(audience)?, action })
    }

    /// Journals a command that also applies to the workers' disconnected sessions.
    pub(super) fn write_to(&self, journal: &Journal) {
        let effect = match &self.action {
            _ if !journal.is_enabled() => return,
            CommandAction::Join(rooms) => Effect::Join(journal::names(rooms)),
            CommandAction::Leave(rooms) => Effect::Leave(journal::names(rooms)),
            CommandAction::Disconnect(_) => Effect::Disconnect,
            CommandAction::List { .. } | CommandAction::Rooms { .. } | CommandAction::Flush(_) => return,
        };
        let Audience { namespace, rooms, except } = &self.audience;
        let mut entry = Entry::new(rooms, except, effect);
        // A command has the node's names already, which matters for the room of a user.
        entry.rooms.iter_mut().zip(rooms).for_each(|(escaped, name)| *escaped = name.to_string());
        journal.append(namespace, entry);
    }

    /// The page size of a listing, or 0 for other actions.
    pub(super) fn limit(&self) -> usize {
        match &self.action {
            CommandAction::List { limit, .. } | CommandAction::Rooms { limit, .. } => {
                usize::try_from(*limit).unwrap_or(usize::MAX)
            }
            CommandAction::Join(_)
            | CommandAction::Leave(_)
            | CommandAction::Disconnect(_)
            | CommandAction::Flush(_) => 0,
        }
    }
}

fn names(rooms: &[ByteString]) -> Vec<&[u8]> {
    rooms.iter().map(|room| &room.as_bytes()[..]).collect()
}

/// Merges the results of several shards or nodes: sums the counts, and combines the listings into one page. The page
/// stops where the earliest truncated listing stops, so that paging skips nothing.
pub(crate) fn merged(parts: Vec<Done>, limit: usize) -> Done {
    merged_within(parts, limit, PAGE_BYTES_MAX)
}

fn merged_within(parts: Vec<Done>, limit: usize, bytes_max: usize) -> Done {
    let horizon =
        parts.iter().filter(|part| part.more).filter_map(|part| part.sockets.last()).map(|entry| &entry.id).min();
    let horizon = horizon.cloned();
    let mut all = Done { more: horizon.is_some(), ..Done::default() };
    for part in parts {
        all.count += part.count;
        all.refused += part.refused;
        all.sockets.extend(part.sockets);
    }
    all.sockets.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    all.sockets.dedup_by(|again, first| again.id == first.id && merge_room_counts(first, again));
    let within = |id: &ByteString| horizon.as_ref().is_none_or(|horizon| id <= horizon);
    let mut bytes = 0;
    let fits = all.sockets.iter().take_while(|entry| within(&entry.id)).take(limit).take_while(|entry| {
        bytes += entry.id.len() + entry.body.len();
        bytes <= bytes_max
    });
    // Keep at least one entry, or paging would make no progress.
    let fits = fits.count().max(1.min(limit));
    all.more |= all.sockets.len() > fits;
    all.sockets.truncate(fits);
    all
}

/// Adds the member counts of a room that two parts list. Returns `false` if the entries are sockets rather than rooms.
fn merge_room_counts(first: &mut ListEntry, again: &ListEntry) -> bool {
    let members = |entry: &ListEntry| entry.body.parse::<u64>();
    let (Ok(some), Ok(more)) = (members(first), members(again)) else { return false };
    first.body = (some + more).to_string().into();
    true
}

#[cfg(test)]
mod tests;
