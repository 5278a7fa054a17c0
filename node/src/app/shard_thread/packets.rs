//! A shard's share in receiving the packets of other nodes.
//!
//! A slot belongs to the same shard on every node that has as many shards, so the reply to a frame usually returns to
//! the shard that handled the frame. That shard therefore waits for the next packet itself. A shard also does so after
//! its thread has read from a worker connection that runs over the mesh, because the next packet probably has more data
//! of that connection.

use std::{collections::VecDeque, future::pending};

use mesh::Receiver;

use crate::{
    links::quic,
    shard::message::{Message, PeerMessage},
    state::Mesh,
};

/// Does nothing on a node without a mesh.
pub(super) struct Packets {
    receiver: Option<Receiver>,
    /// Whether the shard has handled a peer's frame since it last slept.
    has_frames: bool,
}

impl Packets {
    pub(super) fn new(mesh: Option<&Mesh>) -> Packets {
        Packets { receiver: mesh.map(|mesh| mesh.receiver()), has_frames: false }
    }

    /// Notes the messages that the shard is about to handle.
    pub(super) fn note(&mut self, messages: &VecDeque<Message>) {
        self.has_frames |= messages.iter().any(|message| matches!(message, Message::Peer(PeerMessage::Frame { .. })));
    }

    pub(super) fn prepare_sleep(&mut self) {
        let expects_packet = std::mem::take(&mut self.has_frames) | quic::take_has_read();
        if let (true, Some(receiver)) = (expects_packet, &mut self.receiver) {
            receiver.volunteer();
        }
    }

    /// Receives the mesh's UDP packets while the shard is idle. The shard's event loop runs again only if a packet puts
    /// a message in its mailbox. Never completes. Cancel safe.
    pub(super) async fn listen(&mut self) {
        let Some(receiver) = &mut self.receiver else { return pending().await };
        loop {
            receiver.ready().await;
            receiver.receive(false);
        }
    }

    /// Puts the frames that have arrived into their shards' mailboxes. A shard that finds no time to sleep between
    /// frames reads in every turn, so that the work spreads over the busy shards.
    pub(super) fn receive(&mut self) {
        if let Some(receiver) = &mut self.receiver {
            receiver.receive(self.has_frames);
        }
    }
}
