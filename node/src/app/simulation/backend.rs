//! An emitter and a caller of the HTTP API. Each sends a request only after the reply to the previous one for that room.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use protocol::socketio::Args;
use tokio::sync::oneshot;

use super::{
    frames::Frame,
    ledger::{Ledger, Source},
    node::Node,
};
use crate::{
    shard::handler::{self, Published, Reply},
    worker::emitted::{self, BatchId, Input, Submission},
};

#[derive(Default)]
pub(super) struct Backends {
    batches: u64,
    batch: Option<oneshot::Receiver<Vec<String>>>,
    /// By room, with the number of the event.
    calls: BTreeMap<String, (usize, Reply<Published>)>,
}

impl Backends {
    pub(super) fn emit(&mut self, node: &Node, room: &str, ledger: &mut Ledger) {
        if self.batch.is_some() {
            return;
        }
        let (mut frames, (done, reply)) = (Vec::new(), oneshot::channel());
        let source = Source::Emitter(node.context.node.0.into(), node.context.generation);
        Frame::broadcast(room, ledger.send(source, room)).encode(&mut frames);
        (self.batches, self.batch) = (self.batches + 1, Some(reply));
        let (id, operations) = (BatchId { emitter: 1, number: self.batches }, emitted::operations(&frames).unwrap());
        let submission = Submission { id, place: None, frames: frames.into(), operations, done };
        node.context.workers.emitted().send(Input::Emitter(submission));
    }

    pub(super) fn publish(&mut self, node: &Node, room: &str, ledger: &mut Ledger) {
        self.calls.entry(room.to_owned()).or_insert_with(|| {
            let (event, all) =
                (ledger.send(Source::Api, room), handler::Node::new(node.context.clone()).of("/").over_api());
            let args = Args { json: format!("[{event}]").into(), attachments: Vec::new() };
            (event, if room.is_empty() { all } else { all.to(room) }.publish("e", &args))
        });
    }

    pub(super) fn step(&mut self, ledger: &mut Ledger) -> Result<(), String> {
        let mut refused = Vec::new();
        self.batch.take_if(|reply| reply.now_or_never().is_some());
        self.calls.retain(|_, (event, reply)| {
            let result = reply.now_or_never();
            if matches!(result, Some(Err(_))) {
                refused.push(*event);
            }
            result.is_none()
        });
        refused.into_iter().try_for_each(|event| ledger.refuse(event))
    }
}
