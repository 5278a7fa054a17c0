//! Closes the connections for which a [removal](crate::worker::causes), meaning any bulk join, leave or disconnect, may
//! take effect out of order.
//!
//! Invariant: their sessions end too, because a recovery would restore the rooms from before the removal.

use std::{sync::Arc, time::Instant};

use mesh::room::RoomKey;

use super::{continuity, membership::member, tracker::Tracker};
use crate::{
    formats::{conn_key::ConnKey, maps::HashSet},
    metrics::WorkerGap,
    shard::{
        socket_ref::SocketRef,
        workers::{
            delivery::selection::{Keys, room_key, room_keys},
            host::Host,
        },
    },
    worker::{
        causes::{ChangedRooms, Outcome},
        command::{Bulk, BulkAction, Change},
        link::{Link, LinkId},
        room_types::Part,
    },
};

/// Whether a room's next stored message must wait while this node queries its peers for bulk joins, leaves and
/// disconnects that it has missed. A worker's message needs that check if it has arrived from the room's owner but not
/// on the worker's link, because only the link lists causal dependencies.
///
/// If the check is inconclusive, or the queue is too full to wait for it, this closes the members' connections instead.
pub(crate) fn holds_message(gateway: &mut impl Host, room: &RoomKey, now: Instant) -> bool {
    let (context, sequencer) = (&gateway.env().context, gateway.workers().order.sequencer());
    let Some(since) = context.mesh.as_ref().and_then(|_| sequencer.unmarked_since(room, now)) else { return false };
    match context.workers.removal_check().since(since) {
        None if !sequencer.is_full() => return true,
        Some(Outcome::Complete) => {}
        None | Some(Outcome::Unknown) => {
            let members = gateway.selector().members(room).collect();
            close(gateway, members, now);
        }
    }
    false
}

/// Closes the connections that the bulk joins, leaves and disconnects in `removals` would change, because this node has
/// timed out waiting for them. `source` identifies their sender: a worker, or one node's emitters. If `removals` is
/// `None`, the operations are unknown, so every connection of this shard that a worker serves is closed.
///
/// It is enough to test each operation against the sockets' present rooms, because a socket has exactly those rooms
/// until the first operation that changes it.
pub(crate) fn handle_overdue(gateway: &mut impl Host, source: u64, removals: Option<&[Arc<Bulk>]>, now: Instant) {
    let links = gateway.env().context.workers.links();
    let sender = links.iter().find(|link| link.hello().source() == source).map(|link| link.id());
    let concerned = match removals {
        Some(removals) => {
            let changed = removals.iter().flat_map(|bulk| changed_by(gateway, sender, bulk));
            changed.chain(unadmitted(gateway, removals)).collect()
        }
        None => gateway.workers().connections.keys().collect(),
    };
    close(gateway, concerned, now);
}

/// Call it after applying `bulk`. This node may have timed out waiting for an earlier bulk operation of another worker
/// or emitter. If `bulk` has changed the members of a room that the earlier operation names, this closes the
/// connections that the earlier one would now change, because the two would take effect in the wrong order.
pub(crate) fn close_after_bulk(gateway: &mut impl Host, sender: &Link, bulk: &Bulk, now: Instant) {
    close_overtaken(gateway, sender, ChangedRooms::from(bulk), |_| true, now);
}

/// Call it after a worker has removed one of its own sockets from the rooms in `left`. This node may have timed out
/// waiting for another sender's earlier bulk join to one of those rooms. This closes the connections that such a join
/// would change, because its late arrival could undo the leave.
pub(crate) fn close_after_leave(gateway: &mut impl Host, sender: &Link, left: ChangedRooms<'_>, now: Instant) {
    let would_undo = |bulk: &Bulk| matches!(&bulk.action, BulkAction::Membership(Change::Join(rooms)) if rooms.iter().any(|it| left.rooms.contains(it)));
    close_overtaken(gateway, sender, left, would_undo, now);
}

fn close_overtaken(
    gateway: &mut impl Host,
    sender: &Link,
    changed: ChangedRooms<'_>,
    matters: impl Fn(&Bulk) -> bool,
    now: Instant,
) {
    let context = &gateway.env().context;
    if context.mesh.is_none() {
        return;
    }
    for (source, mut overtaken) in context.workers.causes().affected_by(sender.hello().source(), changed) {
        overtaken.retain(|bulk| matters(bulk));
        handle_overdue(gateway, source, Some(&overtaken), now);
    }
}

/// If `bulk` is a bulk leave that arrives after this node has stopped waiting for it, closes the connections that it
/// would change. They have joined the room since, and the older leave would silently undo that. Call it before applying
/// `bulk`.
pub(crate) fn close_before_late_leave(gateway: &mut impl Host, sender: &Link, bulk: &Bulk, now: Instant) {
    let (context, is_leave) = (&gateway.env().context, matches!(bulk.action, BulkAction::Membership(Change::Leave(_))));
    if is_leave && context.workers.causes().is_overtaken((sender.hello().source(), bulk.position)) {
        let rejoined = changed_by(gateway, Some(sender.id()), bulk);
        close(gateway, rejoined, now);
    }
}

/// Closes the connections for which this bulk leave or disconnect has overtaken a join that is still queued on another
/// worker's link. A join matters if the operation targets the joined room, or removes the socket from it. `selected`
/// has the connections that the operation selects without the queued joins.
pub(crate) fn close_joining(gateway: &mut impl Host, sender: LinkId, bulk: &Bulk, selected: &Keys, now: Instant) {
    let Bulk { target, action, .. } = bulk;
    if target.local || matches!(action, BulkAction::Membership(Change::Join(_))) {
        return;
    }
    let is_concerned = |(key, joined): &(ConnKey, &[RoomKey])| {
        let joins_any = |names| room_keys(&target.namespace, names).iter().any(|room| joined.contains(room));
        joins_any(&target.rooms) || (selected.contains(key) && joins_any(bulk.changed_rooms()))
    };
    let concerned = gateway.workers().order.waiting_joins(sender).filter(is_concerned).map(|(key, _)| key).collect();
    close(gateway, concerned, now);
}

fn changed_by(gateway: &impl Host, sender: Option<LinkId>, bulk: &Bulk) -> Keys {
    let Bulk { target, action, .. } = bulk;
    let mut keys = gateway.selector().select(target, sender.unwrap_or(LinkId(u64::MAX)));
    if let BulkAction::Membership(change) = action
        && !bulk.is_notice()
    {
        let is_changed = |socket: SocketRef| {
            target.types.of(Part::Changed, change.rooms()).any(|(name, kind)| {
                member(gateway, &socket, &room_key(&target.namespace, name)).matches(kind) != change.joins()
            })
        };
        keys.retain(|key| gateway.clients().socket_in(*key, &target.namespace).is_some_and(is_changed));
    }
    keys
}

/// The connections with a socket that its worker has not accepted yet (`ADMIT`), although one of these bulk operations
/// already announces that the worker has changed that socket.
fn unadmitted(gateway: &impl Host, removals: &[Arc<Bulk>]) -> Vec<ConnKey> {
    let ids = HashSet::from_iter(removals.iter().filter(|bulk| bulk.is_notice()).flat_map(|bulk| &bulk.target.rooms));
    let connections = &gateway.workers().connections;
    let is_named =
        |key: &ConnKey| connections.get(*key).is_some_and(|it| it.reserved.iter().any(|it| ids.contains(&it.socket)));
    if ids.is_empty() { Vec::new() } else { connections.keys().filter(is_named).collect() }
}

fn close(gateway: &mut impl Host, keys: Keys, now: Instant) {
    for key in keys {
        gateway.clients().sockets_of(key).iter().for_each(|socket| Tracker::new(gateway, now).void(socket));
        continuity::close(gateway, key, WorkerGap::Link, now);
    }
}
