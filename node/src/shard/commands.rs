//! Cluster-wide commands, which list, move or disconnect sockets on all nodes.
//!
//! Each node executes a command on its own sockets, and the issuer gets the merged result. Handlers and the HTTP API
//! use the same commands.
//!
//! Invariants:
//! - A command takes effect after the messages that were acknowledged before it, on any node. So a client receives a
//!   last message before it is disconnected.
//! - Time is bounded: a node that does not reply within the timeout is named in the result, and a node that is down is
//!   skipped.
//! - Size is bounded: a node returns at most `PAGE_BYTES_MAX` at once, and flags that there is more.
//! - A page is a prefix of the remaining sockets in id order, so paging skips no socket that stays connected.

use std::{sync::Arc, time::Duration};

use bytestring::ByteString;
use mesh::{
    MemberState, NodeId,
    wire::{
        request::Request,
        sockets::{self, Done, ListEntry},
    },
};
use protocol::socket_id;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    shard::{
        audience::{Audience, text},
        context::Context,
        disconnect::DisconnectScope,
        message::{HandlerMessage, Message},
    },
    worker::journal::{self, Effect, Entry, Journal},
};

/// Maximum number of entries in one page of a listing.
pub(crate) const PAGE_MAX: u32 = 1_000;
/// Maximum size of one page in bytes, both per node and after merging.
const PAGE_BYTES_MAX: usize = 1024 * 1024;
/// How long a node works on a peer's command. The issuer has stopped waiting by then.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Among the exceptions of a disconnect in the mesh protocol, marks [`DisconnectScope::Client`]. An older node finds no
/// such room, and only closes the connection.
const WHOLE_CLIENT: &[u8] = b"\x01client";

/// Marks a flush command in the mesh protocol. A flush is encoded as a leave of this invalid room name and of each
/// flushed room prefixed with it. An older node finds no such rooms, and changes nothing.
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
    fn encode(&self) -> bytes::Bytes {
        let prefixed: Vec<ByteString>;
        let action = match &self.action {
            CommandAction::List { after, limit } => sockets::Deed::List { after: after.as_bytes(), limit: *limit },
            CommandAction::Join(rooms) => sockets::Deed::Join { rooms: names(rooms) },
            CommandAction::Leave(rooms) => sockets::Deed::Leave { rooms: names(rooms) },
            CommandAction::Disconnect(scope) => {
                sockets::Deed::Disconnect { close: *scope != DisconnectScope::Namespace }
            }
            CommandAction::Rooms { after, limit } => sockets::Deed::Rooms { after: after.as_bytes(), limit: *limit },
            CommandAction::Flush(rooms) => {
                let rooms = rooms.iter().map(|room| format!("{FLUSH}{room}").into());
                prefixed = std::iter::once(FLUSH.into()).chain(rooms).collect();
                sockets::Deed::Leave { rooms: names(&prefixed) }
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
        action: &sockets::Deed<'_>,
    ) -> Option<Command> {
        let names = |rooms: &[&[u8]]| rooms.iter().map(|room| text(room)).collect::<Option<Vec<_>>>();
        let action = match action {
            sockets::Deed::List { after, limit } => {
                CommandAction::List { after: text(after)?, limit: (*limit).min(PAGE_MAX) }
            }
            sockets::Deed::Join { rooms } => CommandAction::Join(names(rooms)?),
            sockets::Deed::Leave { rooms } if rooms.first() == Some(&FLUSH.as_bytes()) => {
                let rooms = rooms.iter().skip(1).map(|room| text(room.strip_prefix(FLUSH.as_bytes())?));
                CommandAction::Flush(rooms.collect::<Option<_>>()?)
            }
            sockets::Deed::Leave { rooms } => CommandAction::Leave(names(rooms)?),
            sockets::Deed::Disconnect { close: true } if audience.except.contains(&WHOLE_CLIENT) => {
                CommandAction::Disconnect(DisconnectScope::Client)
            }
            sockets::Deed::Disconnect { close: true } => CommandAction::Disconnect(DisconnectScope::Connection),
            sockets::Deed::Disconnect { close: false } => CommandAction::Disconnect(DisconnectScope::Namespace),
            sockets::Deed::Rooms { after, limit } => {
                CommandAction::Rooms { after: text(after)?, limit: (*limit).min(PAGE_MAX) }
            }
        };
        Some(Command { issuer, audience: Audience::from_wire(audience)?, action })
    }

    /// Journals a command that also applies to the workers' disconnected sessions.
    fn write_to(&self, journal: &Journal) {
        let effect = match &self.action {
            _ if !journal.is_enabled() => return,
            CommandAction::Join(rooms) => Effect::Join(journal::names(rooms)),
            CommandAction::Leave(rooms) => Effect::Leave(journal::names(rooms)),
            CommandAction::Disconnect(_) => Effect::Disconnect,
            CommandAction::List { .. } | CommandAction::Rooms { .. } | CommandAction::Flush(_) => return,
        };
        journal.append(&self.audience.namespace, Entry::new(&self.audience.rooms, &self.audience.except, effect));
    }

    /// The page size of a listing, or 0 for other actions.
    fn limit(&self) -> usize {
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

    /// Whether `node` may have selected sockets. If all rooms are socket ids, only the nodes in those ids can.
    fn concerns(&self, context: &Context, node: NodeId) -> bool {
        if context.settings().sockets_may_move(&self.audience.namespace) {
            // A recovered socket may be on another node than its id names.
            return true;
        }
        let rooms = &self.audience.rooms;
        let elsewhere = |room: &ByteString| {
            let place = context.sid_keys.find(|key| socket_id::place(room, key));
            place.is_some_and(|place| place.node != node.0)
        };
        rooms.is_empty() || !rooms.iter().all(elsewhere)
    }
}

fn names(rooms: &[ByteString]) -> Vec<&[u8]> {
    rooms.iter().map(|room| &room.as_bytes()[..]).collect()
}

/// Executes a command on all nodes, waiting at most `reply_timeout`.
pub(crate) async fn execute(context: &Context, command: Command, reply_timeout: Duration) -> CommandResult {
    let command = Arc::new(command);
    // Send to all nodes before awaiting any reply, so that the total time is that of the slowest node.
    let requests = send_to_peers(context, &command, reply_timeout);
    let mut result = CommandResult::default();
    let mut parts = Vec::new();
    match timeout(reply_timeout, execute_locally(context, &command)).await {
        Ok(done) => parts.push(done),
        Err(_) => result.unreachable_nodes.push(context.settings().config.cluster.node.clone()),
    }
    for (name, response) in requests {
        match response.await.ok().and_then(|body| Done::decode(body).ok()) {
            Some(done) => parts.push(done),
            None => result.unreachable_nodes.push(name),
        }
    }
    result.done = merged(parts, command.limit());
    result
}

/// Executes a peer's command on this node. Returns `None` on timeout.
pub(crate) async fn execute_for_peer(context: &Context, command: Command) -> Option<Done> {
    timeout(PEER_TIMEOUT, execute_locally(context, &Arc::new(command))).await.ok()
}

/// Sends a command to the other nodes that it concerns. Returns each node's name and pending reply.
fn send_to_peers(
    context: &Context,
    command: &Command,
    reply_timeout: Duration,
) -> Vec<(String, impl Future<Output = Result<bytes::Bytes, mesh::RequestError>> + use<>)> {
    let Some(mesh) = &context.mesh else { return Vec::new() };
    let view = mesh.view();
    let alive = view.members.iter().chain(&view.outside).filter(|member| member.state != MemberState::Down);
    let others = alive.filter(|member| member.node != context.node && command.concerns(context, member.node));
    let body = command.encode();
    others.map(|member| (member.name.clone(), mesh.request(member.node, body.clone(), reply_timeout))).collect()
}

/// Sends a command to one node and ignores the result.
pub(crate) async fn send_to_peer(context: &Context, node: NodeId, command: &Command) {
    if let Some(mesh) = &context.mesh
        && let Err(error) = mesh.request(node, command.encode(), PEER_TIMEOUT).await
    {
        tracing::debug!(%node, %error, "failed to send a command to a peer");
    }
}

/// Executes a command on every shard of this node.
async fn execute_locally(context: &Context, command: &Arc<Command>) -> Done {
    command.write_to(context.workers.journal());
    let mut parts = Vec::with_capacity(context.shards.len());
    for shard in &context.shards {
        let (reply, done) = oneshot::channel();
        shard.send(Message::Handler(HandlerMessage::Command { command: command.clone(), reply }));
        parts.push(done);
    }
    let mut all = Vec::with_capacity(parts.len());
    for part in parts {
        // A shard that is shutting down has no sockets left.
        all.extend(part.await.ok());
    }
    merged(all, command.limit())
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
