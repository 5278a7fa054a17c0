//! The worker for a routing key, by rendezvous hashing.
//!
//! Invariant: the result depends only on the key and on the workers' ids and states, so all nodes agree.

use std::{cmp::Reverse, sync::Arc};

use super::{command::Hello, link::Link, route::RouteKey};

/// Chooses the worker for a routing key by rendezvous hashing. An unresponsive worker is still chosen, because it holds
/// the application's state for its keys, and other nodes may not see it as unresponsive. An old worker that is waiting
/// for its clients to leave is never chosen.
pub(crate) fn worker<'a>(key: RouteKey, links: impl Iterator<Item = &'a Arc<Link>>) -> Option<&'a Arc<Link>> {
    links.filter(|link| link.takes_clients() && !link.lingers()).max_by_key(|link| rank(key, link))
}

/// The worker with the highest rank gets a new key, and wins over a simultaneous claim. Among standbys that is the one
/// which gets all other clients too.
pub(crate) fn rank(key: RouteKey, link: &Link) -> impl Ord {
    let Hello { id, standby, .. } = link.hello();
    (!link.lingers(), (!standby).then(|| key.weight(id)), Reverse(id.as_str()))
}
