//! A client request that another node forwarded to the shard of its session.

use mesh::{
    Pipe,
    wire::forward::{BareUpgrade, CompressedUpgrade, Errand, MoveRequest, What},
};
use protocol::sid::Sid;

use super::deflate::Window;

/// A client request that arrived at another node, and was forwarded to this node because it holds the session.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) intent: Intent,
    /// The id of a session of this node's current incarnation.
    pub(crate) sid: Sid,
    pub(crate) pipe: Box<Pipe>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Intent {
    Serve(ClientRequest),
    /// The peer has received the client's WebSocket upgrade, and requests that the session move to it.
    Move,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientRequest {
    pub(crate) what: What,
    /// For an upgrade, the compression window that the client has negotiated.
    pub(crate) window: Option<Window>,
    /// For an upgrade, whether the request has neither a user agent nor extensions, which suggests a client that
    /// ignores close frames.
    pub(crate) is_bare: bool,
}

impl Intent {
    /// Decodes the header of a stream from another node into that node's intent and the session id. Returns `None` if
    /// the header is invalid, or is for a compressed WebSocket and `compresses` is false.
    pub(crate) fn decode(head: &[u8], compresses: bool) -> Option<(Intent, &str)> {
        let serve = |what, window, is_bare| Intent::Serve(ClientRequest { what, window, is_bare });
        if let Ok(Errand { what, sid }) = Errand::decode(head) {
            Some((serve(what, None, false), sid))
        } else if let Some(CompressedUpgrade { window_bits, sid }) = CompressedUpgrade::decode(head) {
            let window = Window::at_most(window_bits).filter(|_| compresses)?;
            Some((serve(What::Upgrade, Some(window), false), sid))
        } else if let Some(upgrade) = BareUpgrade::decode(head) {
            Some((serve(What::Upgrade, None, true), upgrade.sid))
        } else {
            MoveRequest::decode(head).map(|request| (Intent::Move, request.sid))
        }
    }
}
