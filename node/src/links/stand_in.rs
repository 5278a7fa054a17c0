//! A link that stands in for a worker without one, so that the journal and the shards get that worker's position.
//!
//! Invariant: the link begins and ends in one step, and is never listed, so it gets no client.

use std::sync::Arc;

use crate::{
    metrics::WorkerLinkEnd,
    runtime::clock,
    shard::context::Context,
    worker::{batch::WorkerMessage, command::Hello, link::Link},
};

/// The `HELLO` of a worker of which only the id and the position are known.
pub(super) fn hello(id: &str, position: u64) -> Hello {
    Hello { id: id.to_owned(), name: id.to_owned(), number: position, position, ..Hello::default() }
}

/// Passes the shards a link that begins as the worker's own would, and ends when `while_linked` returns.
pub(super) fn link(context: &Context, hello: Hello, while_linked: impl FnOnce(&Arc<Link>)) {
    let (source, position, link) = (hello.source(), hello.position, context.workers.unlisted(hello));
    link.end(WorkerLinkEnd::Closed, "");
    context.workers.journal().link(source, position);
    context.send_to_shards(|| WorkerMessage::Linked(link.clone()));
    while_linked(&link);
    context.workers.journal().unlink(source, clock::wall_us());
    context.send_to_shards(|| WorkerMessage::Unlinked(link.id()));
}
