//! A request of a named kind to other nodes. `app::mesh_events` passes it to the module that owns the kind.
//!
//! Invariant: a request is sent before its future is first polled, so requests to several peers run concurrently.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use mesh::{NodeId, RequestError, wire::request::Request};
use serde::{Serialize, de::DeserializeOwned};

use super::Mesh;

/// A request that is encoded once for any number of peers.
pub(crate) struct PeerCall<'a> {
    mesh: Option<&'a Mesh>,
    body: Bytes,
    timeout: Duration,
}

impl<'a> PeerCall<'a> {
    /// Without a mesh, every request fails with [`RequestError::NoLink`].
    pub(crate) fn new(mesh: Option<&'a Mesh>, kind: &str, payload: &[u8], timeout: Duration) -> PeerCall<'a> {
        PeerCall { mesh, body: Request::Facts { kind, said: payload }.encode(), timeout }
    }

    /// Returns a peer's reply as bytes. A peer that does not know the kind refuses the request.
    pub(crate) fn send(&self, peer: NodeId) -> impl Future<Output = Result<Bytes, RequestError>> + Send + use<> {
        let reply = self.mesh.map(|mesh| mesh.request(peer, self.body.clone(), self.timeout));
        async move { reply.ok_or(RequestError::NoLink)?.await }
    }

    /// Decodes a peer's reply from JSON. A reply that is not a `T` counts as [`RequestError::Refused`].
    pub(crate) fn query<T: DeserializeOwned>(
        &self,
        peer: NodeId,
    ) -> impl Future<Output = Result<T, RequestError>> + Send + use<T> {
        let reply = self.send(peer);
        async move { serde_json::from_slice(&reply.await?).map_err(|_| RequestError::Refused) }
    }

    /// Queries several peers, and returns the replies of those that have sent a `T`.
    pub(crate) fn query_all<T: DeserializeOwned>(&self, peers: &[NodeId]) -> impl Future<Output = Vec<T>> + use<T> {
        let replies: Vec<_> = peers.iter().map(|peer| self.query(*peer)).collect();
        async move { join_all(replies).await.into_iter().flatten().collect() }
    }
}

/// Encodes a request or a reply. That cannot fail for a value whose maps have strings or numbers as their keys.
pub(crate) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}
