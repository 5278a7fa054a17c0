//! The calls behind `starling history backup` and `restore`. Each handles one page, and the node keeps no state between
//! them.
//!
//! Invariant: only room history passes. What a cluster stores for connection state recovery is valid only for its own
//! running sessions.

use bytes::Bytes;
use mesh::{
    SLOTS,
    room::RoomKey,
    slot::{Position, Retention as _, RetentionLimits, Scan},
    wire::message::Frame,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::{access::Caller, refusal::ApiError};
use crate::{
    formats::{base64_bytes, envelope},
    policy::recovery,
    runtime::clock,
    shard::{handler::Node, stored_history::StoredHistory},
    state::{idle_store, peers::Census, repair},
};

/// The most frames in one restore request. It leaves most of a slot's queue to new messages.
pub(crate) const RESTORE_FRAMES_MAX: usize = 256;

/// A stored message, in base64 without padding.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct EncodedFrame(
    #[serde(with = "base64_bytes")]
    #[schemars(with = "String")]
    pub(crate) Bytes,
);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SlotsRequest {
    /// To find an `unused_store`, also search the stores of other commands that `starling start` has run in the same
    /// directory. That can take seconds.
    #[serde(default)]
    search_other_stores: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct SlotsAnswer {
    pub(crate) slots: Vec<u16>,
    /// The number of nodes that are present.
    pub(crate) nodes: usize,
    /// The number of nodes according to the configuration, the seeds and the members that have crashed.
    pub(crate) expected_nodes: usize,
    /// The namespace and the name of each room with a damaged message on some node, up to 1,000 for each node.
    #[serde(default)]
    pub(crate) damaged_rooms: Vec<(String, String)>,
    /// A folder on this node's machine with stored events that the running node does not use. No API call reads or
    /// erases those events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unused_store: Option<String>,
    /// Whether other commands that `starling start` has run in the same directory have stores on this machine.
    /// `search_other_stores` checks them for events.
    #[serde(default)]
    pub(crate) has_other_stores: bool,
    /// The event names for which `replay.retain` may have stored events, including names that it no longer lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retained: Vec<String>,
}

/// `GET /api/history/slots`
pub(super) async fn slots(caller: Caller, request: SlotsRequest) -> Result<SlotsAnswer, ApiError> {
    let (node, context) = (&caller.state.node, &caller.state.context);
    let (slots, census) = (StoredHistory::of(context).slots().await?, Census::of(context));
    let expected_nodes = census.expected().max(census.present.len() + Census::crashed(context));
    let mut damaged = repair::damaged_rooms(context).await;
    damaged.retain(|(namespace, room)| history_limits(node, &RoomKey::new(namespace, room)).is_some());
    let place = context.settings().config.launch.as_ref().map(|launch| launch.store.clone()).unwrap_or_default();
    let has_other_stores = !place.siblings.is_empty();
    let mut unused = place.unused.filter(|folder| persistence::holds_store(folder));
    if unused.is_none() && request.search_other_stores {
        // Look for events in the store folders of other commands. If the search task fails, assume that the first
        // folder has some.
        let (first, siblings) = (place.siblings.first().cloned(), place.siblings);
        let found = spawn_blocking(move || siblings.into_iter().find(idle_store::has_events)).await.unwrap_or(first);
        unused = found.map(|folder| folder.path().to_owned());
    }
    Ok(SlotsAnswer {
        retained: context.workers.retained_names().known(),
        unused_store: unused.map(|folder| folder.display().to_string()),
        has_other_stores,
        slots: slots.into_iter().collect(),
        nodes: census.present.len(),
        expected_nodes,
        damaged_rooms: damaged.into_iter().collect(),
    })
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScanRequest {
    pub(crate) slot: u16,
    /// The offset after which the page begins.
    #[serde(default)]
    pub(crate) after: u64,
    /// The slot's epoch and last offset when the scan began.
    pub(crate) upto: Option<(String, u64)>,
    /// Leave out the events and their arguments.
    #[serde(default)]
    pub(crate) headers_only: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct ScanAnswer {
    /// The messages, each with the `history.size` of its room. A room can have older messages beyond that size.
    pub(crate) frames: Vec<(EncodedFrame, u32)>,
    /// With `headers_only`: the messages that are still stored, although their room's history no longer shows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) hidden: Vec<EncodedFrame>,
    /// The request for the next page; `null` on the last one.
    pub(crate) next: Option<ScanRequest>,
    /// The slot's messages have moved, so the scan must begin again.
    pub(crate) moved: bool,
}

/// `POST /api/history/scan`
pub(super) async fn scan(caller: Caller, request: ScanRequest) -> Result<ScanAnswer, ApiError> {
    if request.slot >= SLOTS {
        return Err(ApiError::bad_request(format!("slot: must be below {SLOTS}")));
    }
    let node = &caller.state.node;
    let first =
        request.upto.as_ref().map(|(epoch, n)| Position { lineage: envelope::lineage(epoch).unwrap_or(0), n: *n });
    let page = StoredHistory::of(&caller.state.context)
        .scan(request.slot, Scan::page(request.after, first, !request.headers_only))
        .await?;
    let upto = Some((envelope::epoch(page.lineage), page.head));
    let next = page.frames.last().filter(|_| !page.complete).map(|last| ScanRequest { after: last.n, upto, ..request });
    let frames = page
        .frames
        .iter()
        .filter_map(|frame| retained_size(node, frame).map(|size| (EncodedFrame(frame.encode()), size)));
    let is_hidden = |frame: &Frame| {
        !is_internal(node, &frame.room) && !is_deleted(node, frame) && retained_size(node, frame).is_none()
    };
    let hidden = page.frames.iter().filter(|frame| request.headers_only && is_hidden(frame));
    let hidden = hidden.map(|frame| EncodedFrame(frame.encode())).collect();
    Ok(ScanAnswer { frames: frames.collect(), hidden, next, moved: page.gap })
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RestoreRequest {
    /// Up to 256 messages of one slot that the cluster lacks, in order.
    pub(crate) frames: Vec<EncodedFrame>,
    /// Add nothing, and only count the messages that would be added.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dry_run: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct RestoreAnswer {
    /// How many of the first messages were handled. The others must be sent again.
    pub(crate) handled: usize,
    /// How many of those were added. The others have expired, or their room keeps no history.
    pub(crate) added: usize,
}

/// `POST /api/history/restore`
pub(super) async fn restore(caller: Caller, request: RestoreRequest) -> Result<RestoreAnswer, ApiError> {
    let (node, count) = (&caller.state.node, request.frames.len());
    if count > RESTORE_FRAMES_MAX {
        return Err(ApiError::bad_request(format!("frames: at most {RESTORE_FRAMES_MAX}")));
    }
    let (mut indexes, mut frames, mut slot) = (Vec::new(), Vec::new(), None);
    for (index, EncodedFrame(bytes)) in request.frames.into_iter().enumerate() {
        let frame =
            Frame::decode(bytes).ok().filter(|frame| is_valid(frame) && *slot.get_or_insert(frame.slot) == frame.slot);
        let frame = frame.ok_or_else(|| {
            ApiError::bad_request(format!("frames: number {index} is no stored message of this slot"))
        })?;
        if retained_size(node, &frame).is_some() {
            indexes.push(index);
            frames.push(frame);
        }
    }
    let added = match frames.first() {
        Some(_) if request.dry_run => frames.len(),
        Some(first) => StoredHistory::of(&caller.state.context).restore(first.slot, frames).await?,
        None => 0,
    };
    Ok(RestoreAnswer { handled: indexes.get(added).copied().unwrap_or(count), added })
}

fn is_valid(frame: &Frame) -> bool {
    frame.slot == frame.room.slot() && !frame.is_volatile()
}

/// How many messages the frame's room retains; `None` if the frame is not part of that history.
fn retained_size(node: &Node, frame: &Frame) -> Option<u32> {
    let shown = history_limits(node, &frame.room)?;
    let is_expired = u128::from(clock::wall_ms().saturating_sub(frame.time_ms)) > shown.ttl.as_millis();
    (!is_expired && !is_deleted(node, frame)).then_some(shown.size)
}

fn is_deleted(node: &Node, frame: &Frame) -> bool {
    frame.time_ms < node.state().tombstones.deleted_before(&frame.room)
}

/// How much of a room's history can be read; `None` if the room has none.
fn history_limits(node: &Node, room: &RoomKey) -> Option<RetentionLimits> {
    let settings = node.state().settings();
    let policy = &settings.policy;
    let has_history = !is_internal(node, room) && (!room.room().is_empty() || policy.is_replay_room(room));
    Some(policy.show(room)).filter(|shown| shown.size > 0 && has_history)
}

fn is_internal(node: &Node, room: &RoomKey) -> bool {
    let name = room.room();
    room.holds_edits() || recovery::is_record(name) || crate::worker::user::is_room(name) || node.is_socket_id(name)
}
