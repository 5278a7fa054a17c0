//! The other nodes in a view of the cluster.

use mesh::{Member, MemberState, NodeId, View};

/// Every other node that is not down.
pub(crate) fn running_peers(view: &View, me: NodeId) -> impl Iterator<Item = &Member> + Clone {
    let members = view.members.iter().chain(&view.outside);
    members.filter(move |member| member.node != me && member.state != MemberState::Down)
}

/// The id and name of each of the [`running_peers`].
pub(crate) fn others(view: &View, me: NodeId) -> impl Iterator<Item = (NodeId, String)> {
    running_peers(view, me).map(|member| (member.node, member.name.clone()))
}
