//! The requests between nodes about emitters.
//!
//! A node sends each peer one stream of batches, cut into chunks that fit into a request. Both a request and a batch
//! are `length u32 | length u32 | JSON | bytes`.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    state::{NodeState, peer_call},
    worker::{
        causes::Stamp,
        emitted::{BatchId, KIND, Place},
    },
};

const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The most chunks of a stream in flight. They take half of the mesh's budget for requests to one node.
pub(super) const WINDOW_MAX: usize = 32;
const LENGTHS_BYTES: usize = 8;

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Precedes the next bytes of a stream. The reply is a [`ChunkReply`].
    Chunk { stream: u64, number: u64 },
    /// Like `Chunk`, but sent while earlier chunks are unconfirmed, so it may arrive before them.
    Ahead { stream: u64, number: u64 },
    /// The reply is the batch's [`Place`], or null.
    Find(BatchId),
    /// The reply lists the [`Place`] after the last batch of each feed that may still have a link.
    Heads,
}

/// The batches that the receiver already had from another feed, or `None` if it does not know the stream.
pub(super) type ChunkReply = Option<Vec<BatchId>>;

/// Precedes the frames of a batch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Header {
    /// `None` for a heartbeat, which has no frames.
    pub(super) id: Option<BatchId>,
    pub(super) place: Place,
    /// The indexes of the broadcasts to history rooms, in rising order.
    pub(super) stored: Vec<usize>,
    /// Summaries of the last batches from the sending node's emitters. Present only at the start of a stream.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) latest: Vec<Summary>,
    /// The batch's node and causal dependencies. `None` for a heartbeat and for a batch that is sent again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) origin: Option<Origin>,
}

/// The node that accepted a batch from an emitter, and the operations of other workers and emitters that causally
/// precede the batch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) node: u16,
    pub(super) stamp: Stamp,
    /// The position of the last bulk join, leave or disconnect of each other worker and emitter feed. The batch must
    /// wait for those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) removals: Stamp,
}

impl Header {
    pub(super) fn new(id: Option<BatchId>, place: Place) -> Header {
        Header { id, place, stored: Vec::new(), latest: Vec::new(), origin: None }
    }
}

/// A batch without its frames.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) id: BatchId,
    pub(super) place: Place,
    pub(super) operations: u16,
}

pub(super) fn json(value: &impl Serialize) -> Bytes {
    peer_call::json(value).into()
}

pub(super) fn encode(head: &impl Serialize, bytes: &[u8]) -> Bytes {
    let head = json(head);
    let mut out = Vec::with_capacity(LENGTHS_BYTES + head.len() + bytes.len());
    for part in [&head, bytes] {
        out.put_u32(u32::try_from(part.len()).unwrap_or(u32::MAX));
    }
    out.put_slice(&head);
    out.put_slice(bytes);
    out.into()
}

/// Removes the first item from `buffer`. Returns `None` while it is incomplete.
pub(super) fn decode<T: DeserializeOwned>(buffer: &mut BytesMut) -> Option<(serde_json::Result<T>, Bytes)> {
    let mut rest = &buffer[..];
    let (head, bytes) = (rest.try_get_u32().ok()? as usize, rest.try_get_u32().ok()? as usize);
    if rest.len() < head.saturating_add(bytes) {
        return None;
    }
    buffer.advance(LENGTHS_BYTES);
    Some((serde_json::from_slice(&buffer.split_to(head)), buffer.split_to(bytes).freeze()))
}

/// Sends a request to all other nodes, and returns the replies that are a `T`.
pub(super) async fn query<T: DeserializeOwned>(node: &NodeState, request: Request) -> Vec<T> {
    replies(node, &request).filter_map(std::future::ready).collect().await
}

/// Requests the place of a batch from the other nodes, until one has it or `denials` of them do not.
pub(super) async fn find(node: &NodeState, id: BatchId, denials: usize) -> Option<Place> {
    let places = replies::<Option<Place>>(node, &Request::Find(id)).filter_map(std::future::ready);
    places.take(denials).filter_map(std::future::ready).next().await
}

fn replies<T: DeserializeOwned>(
    node: &NodeState,
    request: &Request,
) -> FuturesUnordered<impl Future<Output = Option<T>> + use<T>> {
    let call = node.peer_call(KIND, &encode(request, &[]), QUERY_TIMEOUT);
    node.live_peers().into_iter().map(|peer| call.query(peer).map(Result::ok)).collect()
}
