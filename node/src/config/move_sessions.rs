//! `cluster.move_sessions`: whether a polling session moves to the node that receives its WebSocket.

use super::value::choice;

choice! {
    /// `cluster.move_sessions`
    pub(crate) MoveSessions {
        /// Unless a second run of the application's guards could have an effect that a stock server's would not have.
        Auto = "auto",
        /// Also then. Both runs must still have the same result.
        Always = "always",
        /// Such a WebSocket is relayed to the session's node.
        Never = "never"
    }
}
