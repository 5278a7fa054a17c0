//! How the reason of a close is reported to a worker.

use protocol::engine::session::CloseReason;

/// Whether the node closed the connection for a reason of its own, which [`reason_text`] reports to the application
/// only as a transport close or error.
pub(super) fn is_caused_by_node(reason: CloseReason) -> bool {
    use CloseReason::{Draining, Overloaded, RateLimited, Rebalanced, SlowConsumer};
    matches!(reason, Draining | Overloaded | RateLimited | Rebalanced | SlowConsumer)
}

/// The reason that Socket.IO passes to `disconnect` handlers.
pub(crate) fn reason_text(reason: CloseReason) -> &'static str {
    match reason {
        CloseReason::TransportClose | CloseReason::ClientClose | CloseReason::Draining | CloseReason::Rebalanced => {
            "transport close"
        }
        CloseReason::TransportError
        | CloseReason::SlowConsumer
        | CloseReason::RateLimited
        | CloseReason::Overloaded => "transport error",
        CloseReason::PingTimeout => "ping timeout",
        CloseReason::ParseError => "parse error",
        CloseReason::ServerClose | CloseReason::ConnectTimeout | CloseReason::Unauthorized => "forced close",
    }
}
