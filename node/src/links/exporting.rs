//! Passes the operations of workers and emitters to the Redis bridge, for the servers that still use Redis.
//!
//! Every node receives an operation. Up to three send it under the same id, and Redis publishes the first copy, so a
//! node can start or fail without a loss. An operation without an id is sent by one node.

use bytes::Bytes;

use super::directory;
use crate::{
    shard::{
        context::Context,
        export::{self, Effect, Export, Operation},
    },
    worker::{
        command::{Broadcast, Bulk, Command, Publish, Target},
        publish_id,
    },
};

const EXPORTERS: usize = 3;
/// Followed by a namespace, the receiver of a `RELAY` that holds the arguments of a `serverSideEmit`.
const REDIS_RECEIVER: &str = "redis:";

/// Exports a command of `worker`, if it concerns other servers and this node is responsible.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands concern only this cluster")]
pub(super) fn export(context: &Context, worker: &str, command: &Command) {
    if context.outbound.is_none() {
        return;
    }
    let id_of = |position: u64| if position > 0 { publish_id(worker, position) } else { String::new() };
    let event = |it: &Broadcast| Effect::Event { payload: it.packet.frames().clone(), volatile: it.volatile };
    let (id, target, effect) = match command {
        Command::Broadcast(broadcast) => (id_of(broadcast.position), &broadcast.target, event(broadcast)),
        // The node that submits the message exports it too, under the same id.
        Command::Publish(Publish { number, broadcast, is_marker: true, .. }) => {
            (id_of(*number), &broadcast.target, event(broadcast))
        }
        Command::BroadcastAck { request, timeout, broadcast } => {
            let effect = Effect::EventWithAck { payload: broadcast.packet.frames().clone(), timeout: *timeout };
            (format!("{}-ack", publish_id(worker, (*request).into())), &broadcast.target, effect)
        }
        Command::Bulk(Bulk { target, action, position }) => (id_of(*position), target, Effect::Bulk(action.clone())),
        Command::Relay { receiver, message } => return export_server_event(context, receiver, message),
        _ => return,
    };
    let rank = directory::peers(context).iter().filter(|(node, ..)| *node < context.node).count();
    if !target.local && rank < if id.is_empty() { 1 } else { EXPORTERS } {
        send(context, Operation { id, target: target.clone(), effect });
    }
}

fn export_server_event(context: &Context, receiver: &str, arguments: &Bytes) {
    if let Some(namespace) = receiver.strip_prefix(REDIS_RECEIVER) {
        let target = Target { namespace: namespace.into(), ..Target::default() };
        send(context, Operation { id: String::new(), target, effect: Effect::ServerEvent(arguments.clone()) });
    }
}

fn send(context: &Context, operation: Operation) {
    if let Some(bridge) = &context.outbound {
        export::send(context, bridge, [Export::Operation(operation)].into_iter());
    }
}
