//! Forwards a client's requests through a mesh pipe when its session is on another node.
//!
//! The *edge* is the node that received the request, and the *owner* is the node that has the session. The session id
//! names the owner, so no lookup is needed. Each polling request uses one pipe, and a WebSocket uses one for as long as
//! it is open. A WebSocket is relayed only if `session_move` has not brought its session to the edge.
//!
//! Invariants:
//! - The edge validates the request (id, origin, headers, body size and rate), and the owner validates the session's
//!   state. Each side enforces its own deadlines.
//! - Nothing is forwarded for an id that was not issued by a node of this cluster.
//! - A reply that the edge did not receive completely is lost, and the session treats that like an aborted request.
//! - If the owner is gone or has restarted, the client immediately receives Engine.IO's "Session ID unknown".

pub(crate) mod edge;
pub(crate) mod owner;
pub(super) mod relay;

use std::time::Duration;

/// The timeout for a forwarding step that the other node should perform immediately. It ends the wait for a dead node
/// whose failure has not been detected yet.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
