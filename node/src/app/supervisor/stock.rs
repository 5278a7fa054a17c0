//! An application that cannot be a worker, and serves as it would without Starling.
//!
//! Invariant: it counts as serving only if the operator has requested nothing that needs a worker.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    environment::Environment,
    exclusive::Holdings,
    facts,
    group::Processes,
    members::Members,
    placement::{Placement, as_stock},
    preload,
    workers::Workers,
};
use crate::state::NodeState;

/// A process that reports nothing counts as a stock server when it has listened at so many checks in a row.
const CHECKS: u8 = 4;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const UNKNOWN: &str = "it listens, but Starling has found no Socket.IO server in it (it may have none yet, be bundled, \
                       use an unknown HTTP server, or lack the package starling-worker)";

/// Fails with a message if the application has to be a worker.
pub(super) fn check(node: &NodeState, reason: &str) -> Result<(), String> {
    let is_refused = matches!(as_stock(reason, &facts::command(node)), Placement::Refuse(_));
    if is_refused { Err(refusal_at(node, reason)) } else { Ok(()) }
}

/// The error message for an application that cannot run as a worker because of `reason`, although this node's
/// configuration requires one.
pub(super) fn refusal_at(node: &NodeState, reason: &str) -> String {
    refusal(facts::feature_that_needs_a_worker(&node.settings().config).unwrap_or("Starling"), reason)
}

/// Records and logs that an execution serves as a stock server. Fails as [`check`] does.
pub(super) fn accept(node: &NodeState, members: &Members, reason: &str) -> Result<(), String> {
    check(node, reason)?;
    if members.site().stock_because().as_deref() != Some(reason) {
        tracing::warn!("the application serves as a stock server, because {reason}");
    }
    members.site().set_stock(Some(reason.to_owned()));
    node.application.sharing().set_stock(reason);
    Ok(())
}

pub(super) fn refusal(feature: &str, reason: &str) -> String {
    format!("{feature} needs a worker, but the application can serve only as a stock server, because {reason}")
}

/// Notices an execution that listens without having reported anything. Completes when it is known how that serves.
pub(super) async fn detect(node: &NodeState, environment: &Environment, processes: Processes, workers: Workers<'_>) {
    let members = workers.members();
    // While the node holds the port of an earlier process, this one cannot be serving its visitors.
    let is_unknown = || {
        members.all().is_empty()
            && members.site().stock_because().is_none()
            && members.site().bindings().is_empty()
            && node.application.ports().addresses().is_empty()
    };
    let mut listened = 0;
    while is_unknown() {
        if listened == CHECKS {
            // The port may be one for metrics during a slow start, so the process is left running.
            let reason = if environment.omits_preload() { preload::DENIED } else { UNKNOWN };
            return accept(node, members, reason).unwrap_or_else(|refusal| tracing::error!("{refusal}"));
        }
        sleep(CHECK_INTERVAL).await;
        listened = if Holdings::of(processes, &workers).await.has_port() { listened + 1 } else { 0 };
    }
}
