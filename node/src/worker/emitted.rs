//! The batches of emitters, as a node receives them from an emitter or from another node.

use bytes::{Bytes, BytesMut};
use mesh::Responder;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::{ProtocolError, command::Command, decode::decode};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "emitted";
/// More than the admin port has connections, each of which has one batch at a time.
const INPUTS_MAX: usize = 4_096;

/// Identifies a batch, and stays the same when the emitter sends it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct BatchId {
    pub(crate) emitter: u64,
    pub(crate) number: u64,
}

/// The place of a batch in a feed, which is the sequence of all batches that one node has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    /// The feed's key in journals and recovery tokens.
    pub(crate) feed: u64,
    /// The position of the operation before the batch.
    pub(crate) after: u64,
    /// When that operation was accepted.
    pub(crate) after_us: u64,
}

/// A batch that an emitter has sent to this node.
pub(crate) struct Submission {
    pub(crate) id: BatchId,
    /// The place that an earlier attempt has given it, according to another node.
    pub(crate) place: Option<Place>,
    pub(crate) frames: Bytes,
    pub(crate) operations: Operations,
    /// Receives a message for each problem, once the batch has taken effect.
    pub(crate) done: oneshot::Sender<Vec<String>>,
}

pub(crate) enum Input {
    Emitter(Submission),
    Peer(Bytes, Responder),
    /// How far the feeds are on other nodes. The sender is dropped when the shards have been sent that.
    Heads(Vec<Place>, oneshot::Sender<()>),
    /// The sender is dropped when every responsive node has the batches so far.
    Flush(oneshot::Sender<()>),
}

/// The commands of a batch, each with the size of its frame.
pub(crate) type Operations = Vec<(Command, usize)>;

/// Decodes a batch. It fails as a whole unless every frame is one that an emitter may send.
pub(crate) fn operations(frames: &[u8]) -> Result<Operations, ProtocolError> {
    const OPERATIONS_MAX: usize = 4_096;
    let (mut rest, mut operations) = (BytesMut::from(frames), Vec::new());
    while !rest.is_empty() {
        let before = rest.len();
        let command = decode(&mut rest)?
            .filter(|command| matches!(command, Command::Broadcast(_) | Command::Bulk(_) | Command::Relay { .. }));
        let command = command.filter(|_| operations.len() < OPERATIONS_MAX).ok_or(ProtocolError::Batch)?;
        operations.push((command, before - rest.len()));
    }
    Ok(operations)
}

/// The queue of the task that serves emitters.
#[derive(Debug)]
pub(crate) struct Inbox {
    sender: mpsc::Sender<Input>,
    receiver: Mutex<Option<mpsc::Receiver<Input>>>,
}

impl Default for Inbox {
    fn default() -> Inbox {
        let (sender, receiver) = mpsc::channel(INPUTS_MAX);
        Inbox { sender, receiver: Mutex::new(Some(receiver)) }
    }
}

impl Inbox {
    /// An input that does not fit is dropped, which its sender receives as a refusal.
    pub(crate) fn send(&self, input: Input) {
        let _ = self.sender.try_send(input);
    }

    /// Returns the receiving end to the first caller.
    pub(crate) fn take_receiver(&self) -> Option<mpsc::Receiver<Input>> {
        self.receiver.lock().take()
    }
}
