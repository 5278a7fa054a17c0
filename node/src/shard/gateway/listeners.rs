//! Whoever listens to a room without a socket: a program, or somebody who watches.
//!
//! Invariants: a listener hears everything from its answer on, in the room's order, or how much it missed; what waits for one
//! is bounded by `WAITING_BYTES_MAX`, and what comes then is left out and counted; this shard stays in a room that is
//! listened to, and nobody sees a member.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use mesh::{room::RoomKey, slot::Stamp, wire::message::Frame};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::{Entry, Gateway, orders::nobody};
use crate::shard::room::RoomId;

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
    fn hear(&self, frame: &Arc<Frame>) {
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

impl Gateway {
    /// Brings this shard into a room for somebody who wants to listen; the token of the question.
    pub(crate) fn approach(&mut self, room: &RoomKey, now: Instant) -> u64 {
        self.join(&nobody(), room, Entry::PLAIN, now)
    }

    /// Lets somebody listen, as part of the answer to `approach`.
    pub(crate) fn listen(&mut self, room: &RoomKey, ear: Ear) {
        let id = self.rooms.find_or_create(room);
        if let Some(room) = self.rooms.get_mut(id) {
            room.ears.push(ear);
        }
    }

    /// Lets those go who do not listen any more.
    pub(crate) fn stop_listening(&mut self, room: &RoomKey, now: Instant) {
        let Some(id) = self.rooms.find(room) else { return };
        if let Some(room) = self.rooms.get_mut(id) {
            room.ears.retain(|ear| !ear.to.is_closed());
        }
        self.leave_if_empty(id, now);
    }

    pub(super) fn let_hear(&self, id: RoomId, frame: &Arc<Frame>) {
        if let Some(room) = self.rooms.get(id).filter(|room| !room.ears.is_empty()) {
            let told = self.told_frame(frame);
            room.ears.iter().for_each(|ear| ear.hear(&told));
        }
    }

    pub(super) fn let_hear_gap(&self, id: RoomId, stamp: Stamp) {
        self.rooms.get(id).iter().flat_map(|room| &room.ears).for_each(|ear| ear.say(Sound::Gap(stamp)));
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
        ear.hear(&frame(1, 3 * WAITING_BYTES_MAX));
        assert!(matches!(sounds.next().await, Some(Sound::Frame(frame)) if frame.n == 1));
    }

    #[tokio::test]
    async fn a_slow_listener_is_told_how_much_it_missed_where_it_did() {
        let (ear, mut sounds) = ear();
        let quarter = WAITING_BYTES_MAX / 4;
        (1..=5).for_each(|n| ear.hear(&frame(n, quarter)));
        let mut heard = Vec::new();
        for _ in 0..2 {
            heard.push(sounds.next().await);
        }
        ear.hear(&frame(6, quarter));
        (7..=9).for_each(|n| ear.hear(&frame(n, quarter)));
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
