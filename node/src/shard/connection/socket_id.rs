//! The id and the namespace's name of a new socket, each in as little memory as possible.

use bytes::Bytes;
use bytestring::ByteString;
use protocol::{engine::Revision, sid::Sid, socket_id, socketio::ROOT_NAMESPACE};

use crate::{runtime::random, shard::env::Env};

/// Creates the id of a new socket. Returns `None` if the system provides no randomness.
pub(crate) fn new_socket_id(env: &Env, sid: &Sid, namespace: &str) -> Option<ByteString> {
    let mut random = [0; 8];
    random::fill(&mut random).ok()?;
    let context = &env.context;
    let old = sid.revision() == Revision::V3;
    let id = old.then(|| context.resolve_legacy_name(&socket_id::own_name(sid, namespace))).flatten();
    Some(id.unwrap_or_else(|| {
        compact(socket_id::mint_masked(context.node.0, env.shard, random, &context.sid_keys.signing()))
    }))
}

/// Stores a socket id of the usual length in one allocation. A `String` needs a second one as soon as it is cloned.
fn compact(id: String) -> ByteString {
    let owned =
        <[u8; socket_id::CHARS]>::try_from(id.as_bytes()).ok().and_then(|id| Bytes::from_owner(id).try_into().ok());
    owned.unwrap_or_else(|| id.into())
}

/// Copies a namespace's name out of a packet, where it is a slice that would keep the client's whole buffer alive.
pub(crate) fn detach(namespace: &str) -> ByteString {
    if namespace == ROOT_NAMESPACE { ByteString::from_static(ROOT_NAMESPACE) } else { namespace.into() }
}
