//! Sends `offline` for the users of a last node that has no disk, because its next process will not know them.
//!
//! Invariant: this runs after the connections have closed, and before the application stops.

use std::time::Duration;

use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::handover::has_successors;
use crate::{
    config::StoreKind,
    shard::{
        context::Context,
        message::{AdminMessage, Message},
    },
    state::shutdown::Urgency,
};

/// How long the node waits while no handler succeeds, and how long in all.
const STALL_MAX: Duration = Duration::from_secs(3);
const TOTAL_MAX: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(50);

/// Whether the application must get the events from this node before it stops.
pub(super) fn are_due(context: &Context) -> bool {
    let has_disk =
        context.settings().config.store.kind == StoreKind::Sled && !context.settings().config.stops_quickly();
    !has_disk && !has_successors(context) && context.workers.uses_presence()
}

/// Waits until the application has handled the events.
pub(super) async fn send(context: &Context) {
    if !are_due(context) {
        return;
    }
    let start = Instant::now();
    let (mut fewest, mut progress) = (usize::MAX, start);
    loop {
        let users = expire_users(context).await;
        if users == 0 {
            return;
        }
        if users < fewest {
            (fewest, progress) = (users, Instant::now());
        }
        if Instant::now() >= (progress + STALL_MAX).min(start + TOTAL_MAX)
            || context.workers.links().is_empty()
            || context.shutdown.urgency() >= Urgency::Abandoned
        {
            return tracing::warn!(users, "stopping although the application has not handled offline for some users");
        }
        sleep(STEP).await;
    }
}

/// Returns the number of users that the application may still regard as online.
async fn expire_users(context: &Context) -> usize {
    let mut users = 0;
    for shard in &context.shards {
        let (reply, replied) = oneshot::channel();
        shard.send(Message::Admin(AdminMessage::ExpireUsers { reply }));
        users += timeout(STALL_MAX, replied).await.ok().and_then(Result::ok).unwrap_or(0);
    }
    users
}
