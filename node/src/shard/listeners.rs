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

use mesh::{slot::Stamp, wire::message::Frame};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Maximum bytes queued for one listener. A frame of any size is accepted while the queue is at most half full.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes charged per frame in addition to its payload.
const OVERHEAD: usize = 256;

/// An item in a listener's channel.
#[derive(Debug)]
pub(crate) enum Sound {
    Frame(Arc<Frame>),
    /// This many frames were dropped at this point.
    Missed(u64),
    /// The room continues from this position; earlier messages may be missing.
    Gap(Stamp),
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
pub(crate) struct Ear {
    to: UnboundedSender<Sound>,
    backlog: Arc<Backlog>,
}

/// The receiving end of a listener's channel.
#[derive(Debug)]
pub(crate) struct Sounds {
    from: UnboundedReceiver<Sound>,
    backlog: Arc<Backlog>,
}

/// Creates a listener's channel.
pub(crate) fn ear() -> (Ear, Sounds) {
    let (to, from) = unbounded_channel();
    let backlog = Arc::new(Backlog::default());
    (Ear { to, backlog: backlog.clone() }, Sounds { from, backlog })
}

impl Ear {
    /// Sends a frame, or counts it as missed if the listener is too far behind.
    pub(super) fn send_frame(&self, frame: &Arc<Frame>) {
        let bytes = frame.payload.len() + OVERHEAD;
        if self.backlog.bytes.load(Ordering::Relaxed) + bytes.min(WAITING_BYTES_MAX / 2) > WAITING_BYTES_MAX {
            self.backlog.missed.fetch_add(1, Ordering::Relaxed);
            return;
        }
        if let Some(missed) = self.backlog.take_missed() {
            self.say(Sound::Missed(missed));
        }
        self.backlog.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.say(Sound::Frame(frame.clone()));
    }

    /// Notifies the listener that the room's history continues at `position` and may lack earlier messages.
    pub(super) fn send_gap(&self, position: Stamp) {
        self.say(Sound::Gap(position));
    }

    /// Whether the receiving end was closed or dropped.
    pub(super) fn is_closed(&self) -> bool {
        self.to.is_closed()
    }

    /// Ignores a closed channel: a dropped listener is removed from the room separately.
    fn say(&self, sound: Sound) {
        let _ = self.to.send(sound);
    }
}

impl Backlog {
    fn take_missed(&self) -> Option<u64> {
        // A load is cheaper than a swap, and the count is usually zero.
        let missed = self.missed.load(Ordering::Relaxed) > 0;
        missed.then(|| self.missed.swap(0, Ordering::Relaxed)).filter(|missed| *missed > 0)
    }
}

impl Sounds {
    /// Receives the next item, or `None` when the node shuts down. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Sound> {
        if self.from.is_empty()
            && let Some(missed) = self.backlog.take_missed()
        {
            return Some(Sound::Missed(missed));
        }
        let sound = self.from.recv().await?;
        if let Sound::Frame(frame) = &sound {
            self.backlog.bytes.fetch_sub(frame.payload.len() + OVERHEAD, Ordering::Relaxed);
        }
        Some(sound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::envelope::tests::frame_of;

    fn frame(n: u64, bytes: usize) -> Arc<Frame> {
        Arc::new(frame_of("/", n, vec![0; bytes].into()))
    }

    #[tokio::test]
    async fn a_listener_that_keeps_up_gets_a_frame_of_any_size() {
        let (ear, mut sounds) = ear();
        ear.send_frame(&frame(1, 3 * WAITING_BYTES_MAX));
        assert!(matches!(sounds.next().await, Some(Sound::Frame(frame)) if frame.n == 1));
    }

    #[tokio::test]
    async fn a_slow_listener_is_told_how_much_it_missed_where_it_did() {
        let (ear, mut sounds) = ear();
        let quarter = WAITING_BYTES_MAX / 4;
        (1..=5).for_each(|n| ear.send_frame(&frame(n, quarter)));
        let mut heard = Vec::new();
        for _ in 0..2 {
            heard.push(sounds.next().await);
        }
        ear.send_frame(&frame(6, quarter));
        (7..=9).for_each(|n| ear.send_frame(&frame(n, quarter)));
        drop(ear);
        while let Some(sound) = sounds.next().await {
            heard.push(Some(sound));
        }
        let told = heard.into_iter().flatten().map(|sound| match sound {
            Sound::Frame(frame) => frame.n.to_string(),
            Sound::Missed(missed) => format!("-{missed}"),
            Sound::Gap(_) => "gap".to_owned(),
        });
        assert_eq!(told.collect::<Vec<_>>(), ["1", "2", "3", "-2", "6", "7", "-2"]);
    }
}
