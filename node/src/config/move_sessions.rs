//! `cluster.move_sessions`: whether a polling session moves to the node that receives its WebSocket.

use super::value::choice;

choice! {
    /// `cluster.move_sessions`: whether a polling session moves to the node that receives its WebSocket upgrade.
    pub(crate) MoveSessions {
        /// Move the session, unless running the application's admission checks, such as `allowRequest`, a second time
        /// could have a side effect.
        Auto = "auto",
        /// Move the session even if the application's admission checks run twice. Both runs must still have the same
        /// result.
        Always = "always",
        /// Never move the session. A WebSocket that arrives at another node is relayed to the session's node.
        Never = "never"
    }
}
