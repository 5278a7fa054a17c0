//! The reasons why a session ends.
//!
//! Each reason has a stable metric label and determines how the transport is closed.

/// A private-use WebSocket close code, by convention the equivalent of HTTP 401.
const UNAUTHORIZED: u16 = 4401;

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum CloseReason {
    /// The WebSocket was closed by the client.
    TransportClose,
    /// The transport failed, or the client violated its rules (overlapping polls, or a ping in the wrong direction).
    TransportError,
    /// The heartbeat timed out.
    PingTimeout,
    /// The client sent data that could not be decoded.
    ParseError,
    /// The client sent a close packet.
    ClientClose,
    /// The server closed this particular session.
    ServerClose,
    /// The client reads too slowly to keep up with its messages.
    SlowConsumer,
    /// No namespace was joined in time.
    ConnectTimeout,
    /// The node is shutting down. The client should reconnect to another node.
    Draining,
    /// The node has more than its share of sessions. The client should reconnect, preferably to another node.
    Rebalanced,
    /// The client far exceeded its rate limit.
    RateLimited,
    /// The client is no longer authorized.
    Unauthorized,
    /// The server is low on memory and closed this session to shed load.
    Overloaded,
}

impl CloseReason {
    /// The label for metrics and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            CloseReason::TransportClose => "transport_close",
            CloseReason::TransportError => "transport_error",
            CloseReason::PingTimeout => "ping_timeout",
            CloseReason::ParseError => "parse_error",
            CloseReason::ClientClose => "client_close",
            CloseReason::ServerClose => "server_close",
            CloseReason::SlowConsumer => "slow_consumer",
            CloseReason::ConnectTimeout => "connect_timeout",
            CloseReason::Draining => "draining",
            CloseReason::Rebalanced => "rebalanced",
            CloseReason::RateLimited => "rate_limited",
            CloseReason::Unauthorized => "unauthorized",
            CloseReason::Overloaded => "overloaded",
        }
    }

    /// The WebSocket close code (RFC 6455, 7.4.1); `None` for a close frame without a code.
    pub(super) fn websocket_code(self) -> Option<u16> {
        match self {
            CloseReason::TransportError | CloseReason::ParseError => Some(1002),
            CloseReason::SlowConsumer | CloseReason::RateLimited => Some(1008),
            CloseReason::Draining | CloseReason::Rebalanced => Some(1001),
            CloseReason::Unauthorized => Some(UNAUTHORIZED),
            CloseReason::Overloaded => Some(1013),
            CloseReason::TransportClose
            | CloseReason::PingTimeout
            | CloseReason::ClientClose
            | CloseReason::ServerClose
            | CloseReason::ConnectTimeout => None,
        }
    }

    /// Whether a polling client may still fetch its buffered packets and a close packet.
    pub(super) fn lets_client_poll(self) -> bool {
        match self {
            CloseReason::ParseError
            | CloseReason::ServerClose
            | CloseReason::ConnectTimeout
            | CloseReason::Draining
            | CloseReason::Unauthorized
            | CloseReason::Rebalanced => true,
            CloseReason::TransportClose
            | CloseReason::TransportError
            | CloseReason::PingTimeout
            | CloseReason::ClientClose
            | CloseReason::SlowConsumer
            | CloseReason::RateLimited
            | CloseReason::Overloaded => false,
        }
    }
}
