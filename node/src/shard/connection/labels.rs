//! The metric labels of a session's transport and close reason.

use protocol::engine::session::{CloseReason, Transport};

use crate::metrics;

impl From<Transport> for metrics::Transport {
    fn from(transport: Transport) -> metrics::Transport {
        match transport {
            Transport::Polling => metrics::Transport::Polling,
            Transport::WebSocket => metrics::Transport::WebSocket,
        }
    }
}

impl From<CloseReason> for metrics::CloseReason {
    fn from(reason: CloseReason) -> metrics::CloseReason {
        match reason {
            CloseReason::TransportClose => metrics::CloseReason::TransportClose,
            CloseReason::TransportError => metrics::CloseReason::TransportError,
            CloseReason::PingTimeout => metrics::CloseReason::PingTimeout,
            CloseReason::ParseError => metrics::CloseReason::ParseError,
            CloseReason::ClientClose => metrics::CloseReason::ClientClose,
            CloseReason::ServerClose => metrics::CloseReason::ServerClose,
            CloseReason::SlowConsumer => metrics::CloseReason::SlowConsumer,
            CloseReason::ConnectTimeout => metrics::CloseReason::ConnectTimeout,
            CloseReason::Draining => metrics::CloseReason::Draining,
            CloseReason::Rebalanced => metrics::CloseReason::Rebalanced,
            CloseReason::RateLimited => metrics::CloseReason::RateLimited,
            CloseReason::Unauthorized => metrics::CloseReason::Unauthorized,
            CloseReason::Overloaded => metrics::CloseReason::Overloaded,
        }
    }
}
