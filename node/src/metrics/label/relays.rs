//! Why a WebSocket is relayed to its session's node, and what an operator can do about it.

use super::Label;

label! {
    /// Why a session has not moved to the node that received its WebSocket.
    RelayCause as "cause" {
        Disabled = "disabled", "cluster.move_sessions is \"never\"";
        AllowRequest = "allow_request", "the application has allowRequest, which a move would call a second time";
        Ticket = "ticket", "the handshake may carry a one-time ticket, which the application would check a second time";
        Cookie = "cookie", "the response to the handshake sets a new cookie";
        Identity = "identity", "another process refused the client, or its middleware had another result";
        StickyPolls = "sticky_polls", "only WebSockets reach other instances, so the application may keep its users in memory";
        Client = "client", "the client library uses its session before it opens the WebSocket";
        Late = "late", "the session was in use when the WebSocket arrived";
        Unavailable = "unavailable", "the node that received the WebSocket could not admit the client in time";
        Version = "version", "the two instances differ in their release or their heartbeat settings";
    }
}

impl RelayCause {
    /// Parses a label value. An unknown value, as from a later release, counts as [`RelayCause::Version`].
    pub(crate) fn parse(text: &str) -> RelayCause {
        RelayCause::ALL.iter().copied().find(|cause| cause.as_str() == text).unwrap_or(RelayCause::Version)
    }

    pub(crate) fn remedy(self) -> &'static str {
        match self {
            RelayCause::Disabled => "remove that setting, or use sticky sessions",
            RelayCause::AllowRequest | RelayCause::Ticket => {
                "if that does no harm, set cluster.move_sessions = \"always\"; otherwise use sticky sessions"
            }
            RelayCause::Cookie => "set the cookie with an earlier page, or use sticky sessions",
            RelayCause::Identity => "give all instances one session store, or use sticky sessions",
            RelayCause::StickyPolls => {
                "use sticky sessions for WebSockets too; if any instance can serve any user, set cluster.move_sessions = \"always\""
            }
            RelayCause::Client | RelayCause::Late => "let the client begin with a WebSocket, or use sticky sessions",
            RelayCause::Unavailable | RelayCause::Version => {
                "this is usual in a deploy or an overload; if it lasts, use sticky sessions"
            }
        }
    }
}
