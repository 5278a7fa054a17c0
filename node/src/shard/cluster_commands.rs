//! Sends a [`Command`] to the nodes and shards that it concerns, and merges their replies.
//!
//! Invariant: a node that does not reply within the timeout is named in the result, and a node that is down is skipped.

use std::{sync::Arc, time::Duration};

use bytestring::ByteString;
use mesh::{NodeId, wire::sockets::Done};
use tokio::{sync::oneshot, time::timeout};

use super::{
    commands::{Command, CommandResult, merged},
    context::Context,
    message::{HandlerMessage, Message},
};
use crate::state::view::running_peers;

/// How long a node works on a peer's command. The issuer has stopped waiting by then.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Executes a command on all nodes, waiting at most `reply_timeout`.
pub(crate) async fn execute(context: &Context, command: Command, reply_timeout: Duration) -> CommandResult {
    let command = Arc::new(command);
    // Send to all nodes before awaiting any reply, so that the total time is that of the slowest node.
    let requests = send_to_peers(context, &command, reply_timeout);
    let mut result = CommandResult::default();
    let mut parts = Vec::new();
    match timeout(reply_timeout, execute_locally(context, &command)).await {
        Ok(done) => parts.push(done),
        Err(_) => result.unreachable_nodes.push(context.settings().config.cluster.node.clone()),
    }
    for (name, response) in requests {
        match response.await.ok().and_then(|body| Done::decode(body).ok()) {
            Some(done) => parts.push(done),
            None => result.unreachable_nodes.push(name),
        }
    }
    result.done = merged(parts, command.limit());
    result
}

/// Executes a peer's command on this node. Returns `None` on timeout.
pub(crate) async fn execute_for_peer(context: &Context, command: Command) -> Option<Done> {
    timeout(PEER_TIMEOUT, execute_locally(context, &Arc::new(command))).await.ok()
}

/// Sends a command to the other nodes that it concerns. Returns each node's name and pending reply.
fn send_to_peers(
    context: &Context,
    command: &Command,
    reply_timeout: Duration,
) -> Vec<(String, impl Future<Output = Result<bytes::Bytes, mesh::RequestError>> + use<>)> {
    let Some(mesh) = &context.mesh else { return Vec::new() };
    let view = mesh.view();
    let others = running_peers(&view, context.node).filter(|member| concerns(command, context, member.node));
    let body = command.encode();
    others.map(|member| (member.name.clone(), mesh.request(member.node, body.clone(), reply_timeout))).collect()
}

/// Whether `node` may have selected sockets. If all rooms are socket ids, only the nodes in those ids can.
fn concerns(command: &Command, context: &Context, node: NodeId) -> bool {
    if context.settings().sockets_may_move(&command.audience.namespace) {
        // A recovered socket may be on another node than its id names.
        return true;
    }
    let rooms = &command.audience.rooms;
    let elsewhere = |room: &ByteString| context.locate_socket(room).is_some_and(|place| place.node != node.0);
    rooms.is_empty() || !rooms.iter().all(elsewhere)
}

/// Sends a command to one node and ignores the result.
pub(crate) async fn send_to_peer(context: &Context, node: NodeId, command: &Command) {
    if let Some(mesh) = &context.mesh
        && let Err(error) = mesh.request(node, command.encode(), PEER_TIMEOUT).await
    {
        tracing::debug!(%node, %error, "failed to send a command to a peer");
    }
}

/// Executes a command on every shard of this node.
async fn execute_locally(context: &Context, command: &Arc<Command>) -> Done {
    command.write_to(context.workers.journal());
    let mut parts = Vec::with_capacity(context.shards.len());
    for shard in &context.shards {
        let (reply, done) = oneshot::channel();
        shard.send(Message::Handler(HandlerMessage::Command { command: command.clone(), reply }));
        parts.push(done);
    }
    let mut all = Vec::with_capacity(parts.len());
    for part in parts {
        // A shard that is shutting down has no sockets left.
        all.extend(part.await.ok());
    }
    merged(all, command.limit())
}
