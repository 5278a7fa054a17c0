//! The driver's table of links.
//!
//! There is at most one link per node. Every change is published to the handles, and the handler receives `LinkUp` and
//! `LinkDown` exactly when a link enters or leaves the table.

use std::{collections::BTreeMap, sync::Arc};

use super::context::Context;
use crate::{
    Event, Handler, NodeId,
    close::{CloseCode, close},
    link::Link,
    stats::count,
};

/// The current link to each peer.
pub(super) struct Links<H> {
    by_node: BTreeMap<NodeId, Arc<Link>>,
    context: Context<H>,
}

impl<H: Handler> Links<H> {
    pub(super) fn new(context: Context<H>) -> Links<H> {
        Links { by_node: BTreeMap::new(), context }
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&Arc<Link>> {
        self.by_node.get(&node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.by_node.values()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    /// Whether `link` has been neither removed nor replaced.
    pub(super) fn is_current(&self, link: &Arc<Link>) -> bool {
        self.get(link.node()).is_some_and(|current| Arc::ptr_eq(current, link))
    }

    /// Adds a link, and closes the previous link to the same node.
    pub(super) fn insert(&mut self, link: &Arc<Link>) {
        let peer = &link.peer;
        if let Some(old) = self.by_node.insert(peer.node, link.clone()) {
            // The old link is to the same incarnation: the lower ordinal has chosen the new connection.
            close(&old.connection, CloseCode::Duplicate, "replaced");
            self.notify_down(&old, "replaced by a new connection");
        }
        self.publish();
        tracing::info!(node = %peer.node, generation = peer.generation, name = %peer.name, "link up");
        self.context.handler.handle(Event::LinkUp { node: peer.node, generation: peer.generation });
    }

    /// Removes a link whose connection has closed. Returns `false` if it was no longer current.
    pub(super) fn remove(&mut self, link: &Arc<Link>, reason: &str) -> bool {
        if !self.is_current(link) {
            return false;
        }
        self.by_node.remove(&link.node());
        self.publish();
        self.notify_down(link, reason);
        true
    }

    /// Closes and removes every link, because this node is leaving or stopping.
    pub(super) fn close_all(&mut self, reason: &str) {
        let links = std::mem::take(&mut self.by_node);
        self.publish();
        for link in links.into_values() {
            close(&link.connection, CloseCode::Leaving, reason);
            self.notify_down(&link, reason);
        }
    }

    fn notify_down(&self, link: &Link, reason: &str) {
        link.end();
        count(&self.context.shared.counters.links_down);
        let (node, generation) = (link.node(), link.peer.generation);
        tracing::info!(%node, generation, reason, "link down");
        self.context.handler.handle(Event::LinkDown { node, generation, reason: reason.to_owned() });
    }

    fn publish(&self) {
        self.context.shared.links.store(Arc::new(self.by_node.clone()));
    }
}
