//! Submits a feed's broadcasts to the owners of their history rooms.
//!
//! Invariants:
//! - Messages are submitted in the order of their positions.
//! - A batch is submitted after the nodes that keep up have received it. If this node then fails, the emitter's retry finds the
//!   batch's place on another, so its messages have the same ids and the owners drop them as duplicates.

use std::{collections::HashMap, sync::Arc};

use bytes::Buf;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use crate::{
    links::{dispatch::Dispatcher, replayed},
    shard::context::Context,
    worker::{
        command::{Broadcast, Command, Publish},
        link::Link,
        retained,
    },
};

/// The broadcasts of one batch to history rooms.
pub(super) struct Job {
    /// Each with its position and the size of its frame.
    pub(super) messages: Vec<(u64, Broadcast, usize)>,
    /// The batch's broadcasts whose event is in `replay.retain`, apart from those in `messages`.
    pub(super) retained: Vec<Broadcast>,
    /// Receives a value when the messages may be submitted, or closes if they must not be.
    pub(super) start: oneshot::Receiver<()>,
    /// Receives the outcome of each message: `None`, or why it was not stored.
    pub(super) outcomes: mpsc::UnboundedSender<Option<String>>,
}

/// The broadcast of a command, if it is stored for a history room or a replay.
pub(super) fn stored<'a>(context: &Context, command: &'a Command) -> Option<&'a Broadcast> {
    let Command::Broadcast(broadcast @ Broadcast { volatile: false, target, .. }) = command else { return None };
    let has_history = matches!(&target.rooms[..], [room] if context.settings().config.workers.has_history(room));
    (has_history || replayed::is_stored(context, broadcast)).then_some(broadcast)
}

/// The broadcast of a command, if its event is in `replay.retain` but it is not stored as a message (see [`stored`]).
/// Such a broadcast still replaces or deletes the retained event of its rooms.
pub(super) fn retained<'a>(context: &Context, command: &'a Command) -> Option<&'a Broadcast> {
    let Command::Broadcast(broadcast) = command else { return None };
    retained::index_of(&context.settings().config.replay, broadcast.packet.frames())?;
    stored(context, command).is_none().then_some(broadcast)
}

/// Converts a broadcast to a history room into the marker of its message.
pub(super) fn marker(command: Command, position: u64) -> Command {
    if let Command::Broadcast(broadcast) = command { publish(broadcast, position, None) } else { command }
}

fn publish(broadcast: Broadcast, number: u64, submit: Option<u32>) -> Command {
    let room = broadcast.target.rooms.first().cloned().unwrap_or_default();
    Command::Publish(Publish { number, room, submit, is_marker: submit.is_none(), is_for_replay: false, broadcast })
}

/// Runs the jobs until their queue closes.
pub(super) async fn run(context: &Context, link: &Arc<Link>, jobs: &mut mpsc::UnboundedReceiver<Job>) {
    let waiting = Mutex::new(HashMap::new());
    let waiting = || waiting.lock();
    let submit = async {
        let (mut dispatcher, mut request) = (Dispatcher::for_emitters(context, link.clone()), 0_u32);
        while let Some(Job { messages, retained, start, outcomes }) = jobs.recv().await {
            if start.await.is_ok() {
                for (position, broadcast, bytes) in messages {
                    request = request.wrapping_add(1);
                    waiting().insert(request, outcomes.clone());
                    dispatcher.dispatch_at(0, publish(broadcast, position, Some(request)), bytes).await;
                }
                for broadcast in retained {
                    dispatcher.retain_emitted(&broadcast).await;
                }
                dispatcher.flush().await;
            }
        }
    };
    let collect = async {
        loop {
            link.flushed().await;
            let mut output = Vec::new();
            link.take_output(&mut output);
            for (request, reply) in replies(&output) {
                let outcomes = waiting().remove(&request);
                let _ = outcomes.map(|outcomes| outcomes.send(reply["error"]["message"].as_str().map(str::to_owned)));
            }
        }
    };
    crate::runtime::random::select! {
        () = submit => {}
        () = collect => {}
    }
}

/// The `REPLY` frames in a link's output.
fn replies(mut output: &[u8]) -> impl Iterator<Item = (u32, Value)> {
    const REPLY: u8 = 13;
    let frames = std::iter::from_fn(move || {
        let length = output.try_get_u32().ok()? as usize;
        output.split_off(..length)
    });
    frames.filter_map(|frame| {
        let mut fields = frame.strip_prefix(&[REPLY])?;
        let (request, _length) = (fields.try_get_u32().ok()?, fields.try_get_u32().ok()?);
        Some((request, serde_json::from_slice(fields).ok()?))
    })
}
