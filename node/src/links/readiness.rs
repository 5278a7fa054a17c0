//! Keeps clients away from a node that running workers have not reached, because they would miss broadcasts there.
//!
//! Invariants:
//! - A node admits its first client only when it has a link to every worker that its peers have, and has passed
//!   on what they resend. Those operations are for sessions that recover, and not for new clients.
//! - It does not wait for a worker that is silent at all its peers, unless keys route its clients. See `baseline`.
//! - A node is not ready while it waits, or while only its peers have workers.
//! - A cluster without any worker is ready, so that the first worker can reach it through a balancer.
//! - An instance of `starling start` waits for a limited time, so that it halts no rollout. `reach` then reports it.

pub(crate) mod baseline;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    directory::{self, WorkerReport},
    vetting::Vetting,
};
use crate::{
    logging::log_limit::warn_limited,
    runtime::{
        clock,
        time::{IDLE_TICK, next_tick, sleep},
    },
    shard::{context::Context, workers::recovery::journals},
    state::{anti_entropy, health::Condition},
    worker::link::Link,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A running worker links within this time, because it dials at least once a second.
const LINK_TIME: Duration = Duration::from_secs(3);
/// How long an instance waits for the workers of the others.
const INSTANCE_WAIT: Duration = Duration::from_secs(2);
/// The same with `workers.route_by`, because a worker without a link may have keys open.
const ROUTING_INSTANCE_WAIT: Duration = Duration::from_secs(10);

/// Updates the node's readiness. Never returns.
pub(crate) async fn watch(context: &Context) {
    if !context.settings().config.workers.enabled {
        return std::future::pending().await;
    }
    let (mut changes, mut first_link) = (context.workers.subscribe(), None::<Instant>);
    context.health.set_missing_workers(Some("the node has not listed the cluster's workers yet".to_owned()));
    while !context.health.is(Condition::Listening) {
        sleep(STARTUP_POLL_INTERVAL).await;
    }
    let mut last_ready = clock::now();
    let has_keys = context.settings().config.workers.has_keys();
    let instance_wait = if has_keys { ROUTING_INSTANCE_WAIT } else { INSTANCE_WAIT };
    let wait_ends = context.settings().config.is_instance().then(|| last_ready + instance_wait);
    loop {
        let is_complete = context.workers.is_complete();
        let (mut elsewhere, had_links) = (Vec::new(), !context.workers.links().is_empty());
        let may_wait = wait_ends.is_none_or(|end| clock::now() < end);
        if !is_complete || (may_wait && !had_links) {
            elsewhere.extend(directory::of_peers(context).await.flat_map(|node| node.workers));
        }
        let (links, now) = (changes.borrow_and_update().clone(), clock::now());
        if has_keys && !is_complete && !had_links && !links.is_empty() {
            // The replies may predate the first link. Two nodes could then each miss the other's worker, and split a key.
            continue;
        }
        let listed: BTreeSet<String> = elsewhere.iter().map(|it| it.id.clone()).collect();
        elsewhere.retain(|it| may_wait && (!is_complete || it.state != "stopping"));
        elsewhere.retain(|it| has_keys || links.is_empty() || !is_silent(it));
        let mut expected: BTreeMap<_, _> = elsewhere.into_iter().map(|it| (it.id, it.name)).collect();
        expected.retain(|id, _| !is_linked(&links, id));
        let names: Vec<String> = expected.into_values().collect();
        let missing =
            (!names.is_empty()).then(|| format!("workers of other nodes have not linked: {}", names.join(", ")));
        match &missing {
            None => last_ready = now,
            Some(why) if now > last_ready + LINK_TIME && wait_ends.is_none() => {
                warn_limited!(
                    why,
                    "admitting no clients; check the workers' key, and that they can reach this admin port"
                );
            }
            Some(_) => {}
        }
        context.health.set_missing_workers(missing);
        let is_behind =
            !is_complete && links.iter().any(|link| link.hello().start.is_late(link.reached().last.saturating_add(1)));
        if !is_complete && !links.is_empty() {
            // If all nodes have restarted, only the workers know of each other. One may have ended since.
            let has_waited = now >= *first_link.get_or_insert(now) + LINK_TIME;
            let is_accounted_for = |id: &String| is_linked(&links, id) || listed.contains(id);
            let has_peers = links.iter().flat_map(|link| &link.hello().peers).all(is_accounted_for);
            if names.is_empty() && ((has_peers && !is_behind) || has_waited) {
                admit_clients(context, &links).await;
            }
        }
        let interval = if is_complete && !links.is_empty() { IDLE_TICK } else { POLL_INTERVAL };
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            () = next_tick(if is_behind { STARTUP_POLL_INTERVAL } else { interval }) => {}
        }
    }
}

async fn admit_clients(context: &Context, links: &[Arc<Link>]) {
    let vetting = async {
        // A node with an empty disk must not give clients to a job that its peers know to be one.
        if !context.workers.facts().is_guarded() && links.iter().any(|link| link.profile().is_some()) {
            anti_entropy::sync_with_all(context, &Vetting(context)).await;
        }
    };
    let (workers, (), ()) =
        tokio::join!(baseline::request(context), vetting, super::emitters::learn_positions(context));
    baseline::adopt(context, workers);
    context.workers.set_complete();
    journals::announce_start(context).await;
}

/// Whether a worker has missed its pings. An early release reports no position for any worker.
fn is_silent(worker: &WorkerReport) -> bool {
    worker.position.is_none() && worker.state != "active"
}

fn is_linked(links: &[Arc<Link>], worker: &str) -> bool {
    links.iter().any(|link| link.hello().id == worker)
}
