//! Whoever listens to a room without a socket: a program, or somebody who watches.
//!
//! Invariants: a listener hears everything from its answer on, in the room's order, or how much it missed; what waits for one
//! is bounded by `WAITING_BYTES_MAX`, and what comes then is left out and counted; this shard stays in a room that is
//! listened to, and nobody sees a member.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use mesh::{slot::Stamp, wire::message::Frame};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Bytes that may wait for one listener. A frame of any size is accepted while at most half of them wait.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes that a frame costs besides its payload.
const OVERHEAD: usize = 256;

/// What a listener hears.
#[derive(Debug)]
pub(crate) enum Sound {
    Frame(Arc<Frame>),
    /// So many frames were left out here.
    Missed(u64),
    /// The room's history goes on from here, and may lack something before.
    Gap(Stamp),
}

/// What both ends know.
#[derive(Debug, Default)]
struct Backlog {
    bytes: AtomicUsize,
    /// Frames that were left out and not told about.
    missed: AtomicU64,
}

/// The end of a listener that its room speaks to.
#[derive(Debug)]
pub(crate) struct Ear {
    to: UnboundedSender<Sound>,
    backlog: Arc<Backlog>,
}

/// The other end.
#[derive(Debug)]
pub(crate) struct Sounds {
    from: UnboundedReceiver<Sound>,
    backlog: Arc<Backlog>,
}

/// Both ends of a listener.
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

    /// Nobody may listen any more; the room will be told.
    fn say(&self, sound: Sound) {
        let _ = self.to.send(sound);
    }
}

impl Backlog {
    fn take_missed(&self) -> Option<u64> {
        // A look costs less than a change, and there is mostly nothing.
        let missed = self.missed.load(Ordering::Relaxed) > 0;
        missed.then(|| self.missed.swap(0, Ordering::Relaxed)).filter(|missed| *missed > 0)
    }
}

impl Sounds {
    /// The next one; `None` when the node ends. Cancel safe.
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
