//! A worker's replies about which worker gets a client.

use super::{ConnId, VacateId, route::RouteKey};

/// A reply in a trial or in the handover of a key. It does not wait for the worker's earlier operations.
#[derive(Debug)]
pub(crate) enum HandoverReply {
    Tried { conn: ConnId, accepted: bool },
    Claimed { conn: ConnId, key: RouteKey, granted: bool },
    Vacated { request: VacateId, highest: u64 },
    Kept { request: VacateId },
    Contested { request: VacateId },
}

impl HandoverReply {
    pub(crate) fn shard(&self) -> usize {
        match self {
            HandoverReply::Tried { conn, .. } | HandoverReply::Claimed { conn, .. } => conn.shard(),
            HandoverReply::Vacated { request, .. }
            | HandoverReply::Kept { request }
            | HandoverReply::Contested { request } => request.shard(),
        }
    }
}
