//! Hearing what is said to a room without being a client in it.
//!
//! Invariants: in the room's order, from the moment at which the listener is given out; who is too slow is told how much it
//! missed, and where; whoever drops a listener does not listen any more.

use mesh::room::RoomKey;

use super::{Item, Node};
use crate::{
    shard::{
        gateway::Speaker,
        listeners::{Sound, Sounds},
    },
    util::envelope,
};

/// Somebody who listens to a room, on all nodes: from any thread, with any executor.
#[derive(Debug)]
pub struct Listener {
    node: Node,
    room: RoomKey,
    sounds: Sounds,
}

/// What a listener hears.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// An event; its offset is 0 if it is kept in no history.
    Event(Item),
    /// The listener was too slow: so many events were left out here.
    Missed(u64),
    /// Continuity was lost, as `room:gap` tells clients: the history goes on in this epoch from this offset.
    Gap {
        /// The unbroken history from here on.
        epoch: String,
        /// Where it goes on.
        offset: u64,
    },
}

impl Listener {
    pub(super) fn new(node: Node, room: RoomKey, sounds: Sounds) -> Listener {
        Listener { node, room, sounds }
    }

    /// Waits for what comes next; `None` when the node ends. Cancel safe.
    pub async fn next(&mut self) -> Option<Heard> {
        loop {
            let heard = match self.sounds.next().await? {
                // What holds no event is nobody's business here.
                Sound::Frame(frame) => Item::of(&frame).map(Heard::Event),
                Sound::Missed(missed) => Some(Heard::Missed(missed)),
                Sound::Gap(stamp) => Some(Heard::Gap { epoch: envelope::epoch(stamp.lineage), offset: stamp.n }),
            };
            if heard.is_some() {
                return heard;
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let room = self.room.clone();
        self.node.speak(self.room.slot(), Speaker::Program, move |socket| {
            socket.gateway.remove_closed_listeners(&room, socket.now)
        });
    }
}
