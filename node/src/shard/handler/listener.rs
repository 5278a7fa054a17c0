//! Receives a room's events without a client in the room.
//!
//! Invariants:
//! - Events arrive in room order, starting when the listener is returned.
//! - A slow listener is notified of how many events it missed, at the point where it missed them.
//! - Dropping a listener ends its subscription.

use mesh::room::RoomKey;

use super::{Item, Node, host::SocketTask};
use crate::{
    formats::envelope,
    shard::{
        room::listeners::{ListenerItem, ListenerRx},
        socket_ref::Requester,
    },
};

/// A subscription to the events published to a room on any node. It can be used from any thread, with any executor.
#[derive(Debug)]
pub struct Listener {
    node: Node,
    room: RoomKey,
    rx: ListenerRx,
}

/// An item that a [`Listener`] receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoomEvent {
    /// A published event. Its offset is 0 if it is not stored in history.
    Event(Item),
    /// The listener was too slow, and this many events were dropped at this point.
    Missed(u64),
    /// Events may have been missed, as `room:gap` reports to clients. The room continues from this epoch and offset.
    Gap {
        /// The epoch of the following events.
        epoch: String,
        /// The offset from which the room continues.
        offset: u64,
    },
}

impl Listener {
    pub(super) fn new(node: Node, room: RoomKey, rx: ListenerRx) -> Listener {
        Listener { node, room, rx }
    }

    /// Waits for the next item. Returns `None` when the node shuts down. Cancel safe.
    pub async fn next(&mut self) -> Option<RoomEvent> {
        loop {
            let event = match self.rx.next().await? {
                // Frames that hold no event are skipped.
                ListenerItem::Frame(frame) => Item::of(&frame).map(RoomEvent::Event),
                ListenerItem::Missed(missed) => Some(RoomEvent::Missed(missed)),
                ListenerItem::Gap(stamp) => {
                    Some(RoomEvent::Gap { epoch: envelope::epoch(stamp.lineage), offset: stamp.n })
                }
            };
            if event.is_some() {
                return event;
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let room = self.room.clone();
        let task: SocketTask = Box::new(move |socket| socket.gateway.remove_closed_listeners(&room, socket.now));
        self.node.host().run_on_slot(self.room.slot(), Requester::Program, task);
    }
}
