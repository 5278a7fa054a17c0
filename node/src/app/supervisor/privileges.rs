//! Warns if the node reads the visitors' connections as root, although the application has given that user up.

use std::sync::Once;

use rustix::process::geteuid;

use super::{group::Processes, members::Members};
use crate::platform;

static WARNING: Once = Once::new();

pub(super) async fn warn_if_only_node_is_root(processes: Processes, members: &Members) {
    if !geteuid().is_root() || WARNING.is_completed() || members.all().is_empty() {
        return;
    }
    // The children of a `cluster` state no process id, so the whole group stands in for them.
    let workers: Option<Vec<u32>> = members.all().values().map(|member| member.pid).collect();
    let other_user = move |group: &[u32]| {
        workers.as_deref().unwrap_or(group).iter().filter_map(|pid| platform::user_of(*pid)).find(|user| *user != 0)
    };
    if let Some(user) = processes.inspect(other_user).await {
        WARNING.call_once(|| {
            tracing::warn!(
                "the node reads the visitors' connections as root, while the application runs as user {user}: start \
                 Starling as that user, or put the entry script first, as in `entry.sh starling start -- COMMAND`"
            );
        });
    }
}
