//! Validation of room and event names.
//!
//! Invariant: a valid name has no control characters, so it is safe in a room key, a log line and a metric's help.

use std::borrow::Cow;

use protocol::socketio::RESERVED_EVENTS;

/// Maximum size of the `info` that other clients see, since every presence notice carries it.
pub(crate) const INFO_BYTES_MAX: usize = 1_024;
/// Maximum size of the name that a worker gives a user.
pub(crate) const USER_BYTES_MAX: usize = 256;

/// The built-in requests and notices, without `socketio.builtin_prefix`.
const BUILTIN_EVENTS: [&str; 10] =
    ["join", "leave", "publish", "history", "presence", "gap", "position", "joined", "left", "removed"];
/// The events that renew and end a client's authentication.
const AUTH_EVENTS: [&str; 2] = ["auth:refresh", "auth:expired"];

/// Validates the names of rooms and events.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    bytes_max: usize,
    builtin_prefix: String,
    /// The node sends and handles its built-in events, so their names are reserved.
    has_builtins: bool,
}

/// The error message for an invalid name, returned to its sender.
pub(crate) type NameError = Cow<'static, str>;

impl Names {
    pub(crate) fn new(bytes_max: usize, builtin_prefix: &str) -> Names {
        Names { bytes_max, builtin_prefix: builtin_prefix.to_owned(), has_builtins: true }
    }

    /// Reserves only the names that Socket.IO itself uses.
    pub(crate) fn without_builtins(self) -> Names {
        Names { has_builtins: false, ..self }
    }

    /// The prefix of built-in event names.
    pub(crate) fn builtin_prefix(&self) -> &str {
        &self.builtin_prefix
    }

    /// The full event name of a built-in notice.
    pub(crate) fn notice(&self, name: &str) -> String {
        debug_assert!(BUILTIN_EVENTS.contains(&name), "clients could forge the notice {name:?}: reserve it");
        format!("{}{name}", self.builtin_prefix)
    }

    pub(crate) fn room(&self, name: &str) -> Result<(), NameError> {
        self.check("room", name)
    }

    /// Validates the name of an event to publish. Only the names that the node or Socket.IO use are reserved, so that a
    /// notice cannot be forged and an application can still send `auth:logout` or `room:updated`.
    pub(crate) fn event(&self, name: &str) -> Result<(), NameError> {
        self.check("event", name)?;
        let builtin = name.strip_prefix(&self.builtin_prefix).is_some_and(|rest| BUILTIN_EVENTS.contains(&rest));
        if (self.has_builtins && (builtin || AUTH_EVENTS.contains(&name))) || RESERVED_EVENTS.contains(&name) {
            return Err(format!("event: {name:?} is reserved").into());
        }
        Ok(())
    }

    /// Checks the length and characters of a name. `field` labels it in the error message.
    pub(crate) fn check(&self, field: &str, name: &str) -> Result<(), NameError> {
        let max = self.bytes_max;
        if name.is_empty() || name.len() > max || name.chars().any(char::is_control) {
            return Err(format!("{field}: 1 to {max} bytes of text without control characters").into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_a_bounded_length_and_no_control_characters() {
        let names = Names::new(4, "room:");
        for (name, good) in [("", false), ("a", true), ("äö", true), ("abcde", false), ("a\n", false), ("\0", false)]
        {
            assert_eq!(names.room(name).is_ok(), good, "{name:?}");
        }
    }

    #[test]
    fn only_the_events_of_the_node_and_of_socket_io_are_reserved() {
        let names = Names::new(99, "r/");
        for name in ["chat", "room:gap", "r/updated", "r/gaps", "auth:logout", "gap"] {
            assert_eq!(names.event(name), Ok(()), "{name:?}");
        }
        for name in ["r/gap", "r/joined", "r/removed", "r/publish", "auth:expired", "auth:refresh", "connect"] {
            assert!(names.event(name).is_err(), "{name:?}");
        }
    }
}
