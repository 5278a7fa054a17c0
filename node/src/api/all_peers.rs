//! A request to all other nodes, for the routes that combine their replies and name the nodes without one.

use std::time::Duration;

use futures_util::future::join_all;
use mesh::{Member, MemberState};
use serde::de::DeserializeOwned;

use crate::state::NodeState;

/// Returns the name of every peer that has not left, with its reply if it has sent a `T`.
pub(super) async fn request<T: DeserializeOwned>(
    node: &NodeState,
    kind: &str,
    body: &[u8],
    timeout: Duration,
) -> Vec<(String, Option<T>)> {
    request_members(node, kind, body, timeout).await.into_iter().map(|(peer, reply)| (peer.name, reply)).collect()
}

/// As [`request`], but returns each peer's [`Member`] with its reply.
pub(super) async fn request_members<T: DeserializeOwned>(
    node: &NodeState,
    kind: &str,
    body: &[u8],
    timeout: Duration,
) -> Vec<(Member, Option<T>)> {
    let Some(mesh) = &node.mesh else { return Vec::new() };
    let (view, call) = (mesh.view(), &node.peer_call(kind, body, timeout));
    let send = |peer: &Member| {
        let (id, peer, is_down) = (peer.node, peer.clone(), peer.state == MemberState::Down);
        async move { (peer, if is_down { None } else { call.query(id).await.ok() }) }
    };
    let peers = view.members.iter().chain(&view.outside).filter(|member| member.node != node.node && !member.left);
    let requests: Vec<_> = peers.map(send).collect();
    join_all(requests).await
}
