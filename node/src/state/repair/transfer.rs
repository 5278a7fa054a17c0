//! Fetches stored records from other nodes, and serves theirs.
//!
//! A request is `first u64 | last u64 | count u32 | room key`, for up to `count` records with those offsets. The reply
//! is `(len u32, frame)*`.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use mesh::{Mesh, NodeId, Responder, room::RoomKey, wire::message::Frame};
use persistence::{Damage, Query, Record, Status, Store};
use tokio::sync::oneshot;

use crate::state::{NodeState, view::others};

/// The `kind` of the request.
pub(crate) const KIND: &str = "stored-records";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of a reply, and of the copies that are stored together, unless one record is larger.
const BATCH_BYTES: usize = 1024 * 1024;

/// Replies to a peer's request. A request that is invalid or fails is refused by dropping its responder.
pub(super) fn serve(store: &Store, request: &[u8], responder: Responder) {
    let Some(query) = decode_request(request) else { return };
    drop(store.read(query, move |page| {
        let (Ok(page), mut reply) = (page, Vec::new()) else { return };
        for Record { body, .. } in page.records {
            reply.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
            reply.put_slice(&body);
        }
        responder.answer(reply.into());
    }));
}

/// Requests the damaged records of a slot from one node after another. Returns whether none is left.
pub(super) async fn repair_slot(node: &NodeState, mesh: &Mesh, slot: u16) -> bool {
    let view = mesh.view();
    let mut peers: Vec<NodeId> = others(&view, node.node).map(|(peer, _)| peer).collect();
    peers.sort_by_key(|peer| !view.table.replica_set(slot).contains(&Some(*peer)));
    let mut damaged = node.store.damaged(slot);
    for peer in peers {
        if damaged.is_empty() || node.store.status() != Status::Ok {
            break;
        }
        repair_from(node, peer, &damaged).await;
        damaged = node.store.damaged(slot);
    }
    damaged.is_empty()
}

async fn repair_from(node: &NodeState, peer: NodeId, damaged: &[Damage]) {
    let (mut copies, mut bytes) = (Vec::new(), 0);
    'rooms: for mut missing in damaged.chunk_by(|a, b| a.room == b.room) {
        while let Some(request) = encode_request(missing) {
            let Ok(mut reply) = node.peer_call(KIND, &request, REQUEST_TIMEOUT).send(peer).await else { break 'rooms };
            bytes += reply.len();
            let records: Vec<Record> = std::iter::from_fn(|| take_record(&mut reply)).collect();
            let covered = records.last().map_or(u64::MAX, |record| record.n);
            missing = &missing[missing.partition_point(|damage| damage.n <= covered).max(1)..];
            copies.extend(records);
            if bytes >= BATCH_BYTES {
                bytes = 0;
                store(node, peer, std::mem::take(&mut copies)).await;
            }
        }
    }
    store(node, peer, copies).await;
}

/// If this fails, the records stay damaged until the next repair.
async fn store(node: &NodeState, peer: NodeId, copies: Vec<Record>) {
    let (reply, repaired) = oneshot::channel();
    if !copies.is_empty()
        && node.store.repair(copies, move |count| drop(reply.send(count))).is_ok()
        && let Ok(Ok(messages @ 1..)) = repaired.await
    {
        tracing::info!(messages, from = %peer, "damaged history was repaired");
        node.metrics.store_repaired_messages.inc_by(messages as u64);
    }
}

/// The request for damaged records of one room; `None` if there are none.
fn encode_request(missing: &[Damage]) -> Option<Vec<u8>> {
    let (first, last, mut out) = (missing.first()?, missing.last()?, Vec::new());
    out.put_u64(first.n);
    out.put_u64(last.n);
    out.put_u32(u32::try_from(missing.len()).unwrap_or(u32::MAX));
    out.put_slice(&first.room);
    Some(out)
}

fn decode_request(mut request: &[u8]) -> Option<Query> {
    let (after, upto) = (request.try_get_u64().ok()?.checked_sub(1)?, request.try_get_u64().ok()?);
    let limit = usize::try_from(request.try_get_u32().ok()?).ok()?;
    let room = Bytes::copy_from_slice(request);
    let slot = RoomKey::from_bytes(room.clone())?.slot();
    Some(Query { slot, room, after, upto, limit, max_bytes: BATCH_BYTES, newest: false, keep: usize::MAX })
}

fn take_record(reply: &mut Bytes) -> Option<Record> {
    let len = usize::try_from(reply.try_get_u32().ok()?).ok().filter(|len| *len <= reply.len())?;
    let body = reply.split_to(len);
    let Frame { slot, room, n, time_ms, .. } = Frame::decode(body.clone()).ok()?;
    Some(Record { slot, room: room.as_bytes().clone(), n, time_ms, body })
}
