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
        sockets::{self, Done, Told},
    },
};
use protocol::socket_id;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    config::Recovery,
    shard::{
        context::Context,
        handler::{Audience, text},
        message::{HandlerMessage, Message},
    },
};

/// Maximum number of entries in one page of a listing.
pub(crate) const PAGE_MAX: u32 = 1_000;
/// Maximum size of one page in bytes, both per node and after merging.
const PAGE_BYTES_MAX: usize = 1024 * 1024;
/// How long a node works on a peer's command. The issuer has stopped waiting by then.
const PEER_PATIENCE: Duration = Duration::from_secs(10);

/// The scope of a server-side disconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// Only the socket leaves its namespace.
    Namespace,
    /// The whole connection is closed.
    Connection,
}

/// On the wire, a flush is a leave whose first room is this invalid name, followed by each room with the same prefix. A
/// node that does not know flushes finds no such rooms, and changes nothing.
const FLUSH: &str = "\0";

/// The action that a command applies to each selected socket.
#[derive(Clone, Debug)]
pub(crate) enum Deed {
    /// Lists the sockets whose ids follow `after`. A `limit` of 0 only counts them.
    List { after: ByteString, limit: u32 },
    /// Joins the sockets to these rooms, and completes when they have joined.
    Join(Vec<ByteString>),
    /// Removes the sockets from these rooms.
    Leave(Vec<ByteString>),
    /// Disconnects the sockets.
    Disconnect(Leaving),
    /// Lists the sockets' rooms, each with the number of those sockets in it.
    Rooms { after: ByteString, limit: u32 },
    /// Waits until the sockets have received what was acknowledged so far in these rooms, or was sent to them directly.
    Flush(Vec<ByteString>),
}

/// An action on the sockets that an audience selects, on all nodes.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    /// The node that issued the command.
    pub(crate) giver: NodeId,
    pub(crate) audience: Audience,
    pub(crate) deed: Deed,
}

/// The merged result of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Carried {
    /// The combined result of the nodes that replied.
    pub(crate) done: Done,
    /// Names of the nodes that did not reply and are not known to be down.
    pub(crate) unheard: Vec<String>,
}

impl Order {
    fn encode(&self) -> bytes::Bytes {
        let prefixed: Vec<ByteString>;
        let deed = match &self.deed {
            Deed::List { after, limit } => sockets::Deed::List { after: after.as_bytes(), limit: *limit },
            Deed::Join(rooms) => sockets::Deed::Join { rooms: names(rooms) },
            Deed::Leave(rooms) => sockets::Deed::Leave { rooms: names(rooms) },
            Deed::Disconnect(leaving) => sockets::Deed::Disconnect { close: *leaving == Leaving::Connection },
            Deed::Rooms { after, limit } => sockets::Deed::Rooms { after: after.as_bytes(), limit: *limit },
            Deed::Flush(rooms) => {
                let rooms = rooms.iter().map(|room| format!("{FLUSH}{room}").into());
                prefixed = std::iter::once(FLUSH.into()).chain(rooms).collect();
                sockets::Deed::Leave { rooms: names(&prefixed) }
            }
        };
        Request::Sockets { audience: self.audience.to_wire(), deed }.encode()
    }

    /// Converts a peer's command. Returns `None` if a name is not UTF-8.
    pub(crate) fn from_wire(
        giver: NodeId,
        audience: &sockets::Audience<'_>,
        deed: &sockets::Deed<'_>,
    ) -> Option<Order> {
        let names = |rooms: &[&[u8]]| rooms.iter().map(|room| text(room)).collect::<Option<Vec<_>>>();
        let deed = match deed {
            sockets::Deed::List { after, limit } => Deed::List { after: text(after)?, limit: (*limit).min(PAGE_MAX) },
            sockets::Deed::Join { rooms } => Deed::Join(names(rooms)?),
            sockets::Deed::Leave { rooms } if rooms.first() == Some(&FLUSH.as_bytes()) => {
                let rooms = rooms.iter().skip(1).map(|room| text(room.strip_prefix(FLUSH.as_bytes())?));
                Deed::Flush(rooms.collect::<Option<_>>()?)
            }
            sockets::Deed::Leave { rooms } => Deed::Leave(names(rooms)?),
            sockets::Deed::Disconnect { close: true } => Deed::Disconnect(Leaving::Connection),
            sockets::Deed::Disconnect { close: false } => Deed::Disconnect(Leaving::Namespace),
            sockets::Deed::Rooms { after, limit } => Deed::Rooms { after: text(after)?, limit: (*limit).min(PAGE_MAX) },
        };
        Some(Order { giver, audience: Audience::from_wire(audience)?, deed })
    }

    /// The page size of a listing, or 0 for other actions.
    fn limit(&self) -> usize {
        match &self.deed {
            Deed::List { limit, .. } | Deed::Rooms { limit, .. } => usize::try_from(*limit).unwrap_or(usize::MAX),
            Deed::Join(_) | Deed::Leave(_) | Deed::Disconnect(_) | Deed::Flush(_) => 0,
        }
    }

    /// Whether `node` may have selected sockets. If all rooms are socket ids, only the nodes in those ids can.
    fn concerns(&self, context: &Context, node: NodeId) -> bool {
        if context.settings().policy.recovery(&self.audience.namespace) != Recovery::Off {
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
pub(crate) async fn carry_out(context: &Context, order: Order, patience: Duration) -> Carried {
    let order = Arc::new(order);
    // Send to all nodes before awaiting any reply, so that the total time is that of the slowest node.
    let asked = ask_others(context, &order, patience);
    let mut carried = Carried::default();
    let mut parts = Vec::new();
    match timeout(patience, carry_out_here(context, &order)).await {
        Ok(done) => parts.push(done),
        Err(_) => carried.unheard.push(context.settings().config.cluster.node.clone()),
    }
    for (name, answer) in asked {
        match answer.await.ok().and_then(|body| Done::decode(body).ok()) {
            Some(done) => parts.push(done),
            None => carried.unheard.push(name),
        }
    }
    carried.done = merged(parts, order.limit());
    carried
}

/// Executes a peer's command on this node. Returns `None` on timeout.
pub(crate) async fn carry_out_for_peer(context: &Context, order: Order) -> Option<Done> {
    timeout(PEER_PATIENCE, carry_out_here(context, &Arc::new(order))).await.ok()
}

/// Sends a command to the other nodes that it concerns. Returns each node's name and pending reply.
fn ask_others(
    context: &Context,
    order: &Order,
    patience: Duration,
) -> Vec<(String, impl Future<Output = Result<bytes::Bytes, mesh::RequestError>> + use<>)> {
    let Some(mesh) = &context.mesh else { return Vec::new() };
    let view = mesh.view();
    let alive = view.members.iter().chain(&view.outside).filter(|member| member.state != MemberState::Down);
    let others = alive.filter(|member| member.node != context.node && order.concerns(context, member.node));
    let body = order.encode();
    others.map(|member| (member.name.clone(), mesh.request(member.node, body.clone(), patience))).collect()
}

/// Sends a command to one node and ignores the result.
pub(crate) async fn tell(context: &Context, node: NodeId, order: &Order) {
    if let Some(mesh) = &context.mesh
        && let Err(error) = mesh.request(node, order.encode(), PEER_PATIENCE).await
    {
        tracing::debug!(%node, %error, "failed to send a command to a peer");
    }
}

/// Executes a command on every shard of this node.
async fn carry_out_here(context: &Context, order: &Arc<Order>) -> Done {
    let mut parts = Vec::with_capacity(context.shards.len());
    for shard in &context.shards {
        let (reply, done) = oneshot::channel();
        shard.send(Message::Handler(HandlerMessage::Order { order: order.clone(), reply }));
        parts.push(done);
    }
    let mut all = Vec::with_capacity(parts.len());
    for part in parts {
        // A shard that is shutting down has no sockets left.
        all.extend(part.await.ok());
    }
    merged(all, order.limit())
}

/// Merges partial results: sums the counts, and combines the listings into one page that ends at the lowest last id of
/// any truncated part.
pub(crate) fn merged(parts: Vec<Done>, limit: usize) -> Done {
    merged_within(parts, limit, PAGE_BYTES_MAX)
}

fn merged_within(parts: Vec<Done>, limit: usize, bytes_max: usize) -> Done {
    let horizon =
        parts.iter().filter(|part| part.more).filter_map(|part| part.sockets.last()).map(|told| &told.id).min();
    let horizon = horizon.cloned();
    let mut all = Done { more: horizon.is_some(), ..Done::default() };
    for part in parts {
        all.count += part.count;
        all.refused += part.refused;
        all.sockets.extend(part.sockets);
    }
    all.sockets.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    all.sockets.dedup_by(|again, first| again.id == first.id && add(first, again));
    let within = |id: &ByteString| horizon.as_ref().is_none_or(|horizon| id <= horizon);
    let mut bytes = 0;
    let fits = all.sockets.iter().take_while(|told| within(&told.id)).take(limit).take_while(|told| {
        bytes += told.id.len() + told.body.len();
        bytes <= bytes_max
    });
    // Keep at least one entry, or paging would make no progress.
    let fits = fits.count().max(1.min(limit));
    all.more |= all.sockets.len() > fits;
    all.sockets.truncate(fits);
    all
}

/// Adds the member counts of a room that two parts list. Returns `false` if the entries are sockets rather than rooms.
fn add(first: &mut Told, again: &Told) -> bool {
    let members = |told: &Told| told.body.parse::<u64>();
    let (Ok(some), Ok(more)) = (members(first), members(again)) else { return false };
    first.body = (some + more).to_string().into();
    true
}

#[cfg(test)]
mod tests;
