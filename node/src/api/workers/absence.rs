//! Finds the workers that have lost their link to this node, go on at other nodes, and do not return in time.

use std::time::Duration;

use super::directory;
use crate::{
    metrics::WorkerLinkEnd,
    runtime::{clock, time::sleep},
    shard::context::Context,
    worker::{
        batch::WorkerMessage,
        command::{Hello, Start},
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Compares this node's positions with those of its peers while a worker is absent. Never returns.
pub(crate) async fn watch(context: &Context) {
    let mut changes = context.workers.subscribe();
    loop {
        if !context.workers.continuity().needs_review() {
            // The registry outlives this task, so the wait cannot fail.
            let _ = changes.changed().await;
            continue;
        }
        sleep(POLL_INTERVAL).await;
        let now = clock::now();
        let workers = directory::of_peers(context).await.flat_map(|node| node.workers);
        let reports: Vec<_> = workers.filter_map(|worker| Some((worker.id, worker.position?))).collect();
        let gaps = context.workers.continuity().review(&reports, now);
        gaps.into_iter().for_each(|(worker, position)| report_gap(context, worker, position));
    }
}

/// Passes the shards an empty link that starts after a gap, as the worker's own would.
fn report_gap(context: &Context, id: String, position: u64) {
    let (name, number) = (id.clone(), position);
    let hello = Hello { id, name, number, position, start: Start::Gap, ..Hello::default() };
    let (source, link) = (hello.source(), context.workers.unlisted(hello));
    link.end(WorkerLinkEnd::Closed, "");
    context.workers.journal().link(source, position);
    context.workers.journal().unlink(source, clock::wall_us());
    context.send_to_shards(|| WorkerMessage::Linked(link.clone()));
    context.send_to_shards(|| WorkerMessage::Unlinked(link.id()));
}
