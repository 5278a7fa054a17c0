//! Finds an application that serves from several processes of its own without an adapter.
//!
//! If those processes shared their rooms, each would repeat the events that it emits from a message bus. If they did
//! not, an application that expects shared rooms would be split. The operator must therefore choose.
//!
//! Invariants:
//! - Only workers that can get clients at the same time count. A process pool, a job or a successor does not.
//! - Until the operator chooses, each such process reaches only its own clients, as stock servers do.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{
    members::{Member, Members},
    objections,
    workers::until,
};
use crate::{config::NodeConfig, state::NodeState};

const UNDECIDED: &str = "the application runs several processes without an adapter: pass --adapter keep if each emits \
                         what it receives from your own message bus, or --adapter replace to share their rooms";
/// How long the first child process of a Node.js `cluster` without an adapter waits for a second child before it takes
/// clients.
const SIBLING_TIME: Duration = Duration::from_secs(2);
/// How long several processes without an adapter may serve before the supervisor treats that as a misconfiguration. In
/// this time an old process can exit, or the application can set its adapter.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long several processes may serve without an adapter if the application has loaded an adapter's package. It is
/// longer than `TIMEOUT`, because the application may connect to a database before it sets the adapter.
const ADAPTER_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Whether the operator has set no flag or key that determines whether the application's processes share their rooms.
pub(super) fn is_undecided(config: &NodeConfig) -> bool {
    let stores = config.replay.stores() || !config.workers.history.is_empty();
    let shares = stores || config.has_mesh() || config.bridge.redis.url.is_some();
    !shares
        && config
            .launch
            .as_ref()
            .is_some_and(|it| it.adapter.is_none() && it.processes == 1 && !it.recover && !it.resume)
}

/// Reports a misconfiguration (`objections::raise`) if the application's server, such as Gunicorn, is set to run
/// several `processes` without an adapter, and the operator has not chosen whether they share their rooms.
pub(super) fn check(node: &NodeState, members: &Members, has_adapter: bool, processes: u32) -> Result<(), String> {
    if processes > 1 && !has_adapter && is_undecided(&node.settings().config) {
        return objections::raise(node, members, UNDECIDED);
    }
    Ok(())
}

/// Watches for several of the application's processes serving clients without an adapter, and then reports a
/// misconfiguration. Returns without a report if the operator has chosen whether they share their rooms.
pub(super) async fn watch(node: &NodeState, members: &Members) {
    while is_undecided(&node.settings().config) {
        members.until(|all| all.values().filter(|member| member.lacks_adapter()).count() > 1).await;
        let limit = if members.all().values().any(|it| it.expects_adapter) { ADAPTER_TIMEOUT } else { TIMEOUT };
        if timeout(limit, until(|| servers(node, members) < 2)).await.is_err() {
            return objections::raise(node, members, UNDECIDED).unwrap_or_else(|why| drop(members.site().refuse(why)));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Completes when a child process of a Node.js `cluster` may take clients. It first waits for siblings, so that an
/// application with several processes and no adapter is refused before its first client connects.
pub(super) async fn admit(node: &NodeState, members: &Members) {
    if members.is_on_trial() {
        let _ = timeout(SIBLING_TIME, members.until(|all| !all.values().any(Member::lacks_adapter))).await;
    }
    until(|| !members.is_on_trial() || servers(node, members) < 2).await;
}

/// The number of workers without an adapter that have clients, or are about to get some.
fn servers(node: &NodeState, members: &Members) -> usize {
    let (all, links) = (members.all(), node.workers.links());
    let serving = links.iter().filter(|link| link.is_open() && link.is_serving() && !link.is_silent());
    serving.filter(|link| all.get(&link.hello().id).is_some_and(Member::lacks_adapter)).count()
}
