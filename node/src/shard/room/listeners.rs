//! Room listeners: subscriptions to a room without a socket, for the application or for monitoring.
//!
//! Invariants:
//! - From the reply to its request on, a listener receives every frame in room order, or a count of those it missed.
//! - Its queue is bounded by `WAITING_BYTES_MAX`; frames beyond that are dropped and counted.
//! - The shard stays subscribed to a room that has listeners, but a listener is not visible as a member.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    NodeId,
    room::RoomKey,
    slot::Position,
    wire::message::{FLAG_VOLATILE, Frame, Origin},
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::runtime::clock;

/// Maximum bytes queued for one listener. A frame of any size is accepted while the queue is at most half full.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes charged per frame in addition to its payload.
const OVERHEAD: usize = 256;

/// An item in a listener's channel.
#[derive(Debug)]
pub(crate) enum ListenerItem {
    Frame(Arc<Frame>),
    /// This many frames were dropped at this point.
    Missed(u64),
    /// The room continues from this position; earlier messages may be missing.
    Gap(Position),
}

/// Counters shared by both ends of a listener's channel.
#[derive(Debug, Default)]
struct Backlog {
    bytes: AtomicUsize,
    /// Dropped frames that have not been reported yet.
    missed: AtomicU64,
}

/// The sending end of a listener's channel, held by the room.
#[derive(Debug)]
pub(crate) struct ListenerTx {
    to: UnboundedSender<ListenerItem>,
    backlog: Arc<Backlog>,
}

/// The receiving end of a listener's channel.
#[derive(Debug)]
pub(crate) struct ListenerRx {
    from: UnboundedReceiver<ListenerItem>,
    backlog: Arc<Backlog>,
}

pub(crate) fn listener_channel() -> (ListenerTx, ListenerRx) {
    let (to, from) = unbounded_channel();
    let backlog = Arc::new(Backlog::default());
    (ListenerTx { to, backlog: backlog.clone() }, ListenerRx { from, backlog })
}

/// Sends listeners an event that has not passed its room's owner. Like a volatile one, it has no position.
pub(crate) fn send_unstored(listeners: &[ListenerTx], room: RoomKey, payload: &Bytes) {
    if listeners.is_empty() {
        return;
    }
    let frame = Arc::new(Frame {
        slot: room.slot(),
        room,
        lineage: 0,
        term: 0,
        n: 0,
        prev: 0,
        origin: Origin { node: NodeId(0), generation: 0, shard: 0, oseq: 0 },
        time_ms: clock::wall_ms(),
        flags: FLAG_VOLATILE,
        id: ByteString::new(),
        from: ByteString::new(),
        except: Vec::new(),
        payload: payload.clone(),
    });
    listeners.iter().for_each(|listener| listener.send_frame(&frame));
}

impl ListenerTx {
    /// Sends a frame, or counts it as missed if the listener is too far behind.
    pub(crate) fn send_frame(&self, frame: &Arc<Frame>) {
        let bytes = frame.payload.len() + OVERHEAD;
        if self.backlog.bytes.load(Ordering::Relaxed) + bytes.min(WAITING_BYTES_MAX / 2) > WAITING_BYTES_MAX {
            self.backlog.missed.fetch_add(1, Ordering::Relaxed);
            return;
        }
        if let Some(missed) = self.backlog.take_missed() {
            self.send(ListenerItem::Missed(missed));
        }
        self.backlog.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.send(ListenerItem::Frame(frame.clone()));
    }

    /// Notifies the listener that the room's history continues at `position` and may lack earlier messages.
    pub(crate) fn send_gap(&self, position: Position) {
        self.send(ListenerItem::Gap(position));
    }

    /// Whether the receiving end was closed or dropped.
    pub(crate) fn is_closed(&self) -> bool {
        self.to.is_closed()
    }

    /// Sends an item. A closed channel is ignored, because a dropped listener is removed from the room separately.
    fn send(&self, item: ListenerItem) {
        let _ = self.to.send(item);
    }
}

impl Backlog {
    fn take_missed(&self) -> Option<u64> {
        // A load is cheaper than a swap, and the count is usually zero.
        let missed = self.missed.load(Ordering::Relaxed) > 0;
        missed.then(|| self.missed.swap(0, Ordering::Relaxed)).filter(|missed| *missed > 0)
    }
}

impl ListenerRx {
    /// Receives the next item, or `None` when the node shuts down. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<ListenerItem> {
        if self.from.is_empty()
            && let Some(missed) = self.backlog.take_missed()
        {
            return Some(ListenerItem::Missed(missed));
        }
        let item = self.from.recv().await?;
        if let ListenerItem::Frame(frame) = &item {
            self.backlog.bytes.fetch_sub(frame.payload.len() + OVERHEAD, Ordering::Relaxed);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::envelope::tests::frame_of;

    fn frame(n: u64, bytes: usize) -> Arc<Frame> {
        Arc::new(frame_of("/", n, vec![0; bytes].into()))
    }

    #[tokio::test]
    async fn a_listener_that_keeps_up_gets_a_frame_of_any_size() {
        let (tx, mut rx) = listener_channel();
        tx.send_frame(&frame(1, 3 * WAITING_BYTES_MAX));
        assert!(matches!(rx.next().await, Some(ListenerItem::Frame(frame)) if frame.n == 1));
    }

    #[tokio::test]
    async fn a_slow_listener_gets_the_missed_count_at_the_point_of_loss() {
        let (tx, mut rx) = listener_channel();
        let quarter = WAITING_BYTES_MAX / 4;
        (1..=5).for_each(|n| tx.send_frame(&frame(n, quarter)));
        let mut received = Vec::new();
        for _ in 0..2 {
            received.push(rx.next().await);
        }
        tx.send_frame(&frame(6, quarter));
        (7..=9).for_each(|n| tx.send_frame(&frame(n, quarter)));
        drop(tx);
        while let Some(item) = rx.next().await {
            received.push(Some(item));
        }
        let converted = received.into_iter().flatten().map(|item| match item {
            ListenerItem::Frame(frame) => frame.n.to_string(),
            ListenerItem::Missed(missed) => format!("-{missed}"),
            ListenerItem::Gap(_) => "gap".to_owned(),
        });
        assert_eq!(converted.collect::<Vec<_>>(), ["1", "2", "3", "-2", "6", "7", "-2"]);
    }
}
