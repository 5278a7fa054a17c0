//! `[[namespace]]`: what clients may do, by namespace and by room.
//!
//! Invariants: these types hold the validated values as configured. `Policy` decides which rule applies. Outside
//! development mode only configured namespaces exist, and any action that they do not allow is refused.

use std::time::Duration;

use super::value::{Setting, choice, quote, word};
use super::{History, Raw};

/// The default time after a disconnect in which a session can be recovered.
pub(crate) const RECOVERY_WINDOW: Duration = Duration::from_secs(120);

/// How many namespaces that match one pattern may be in use on a node by default.
pub(super) const MAX_NAMES: usize = 10_000;

/// One `[[namespace]]` table: a namespace's access rules and features.
#[derive(Clone, Debug, PartialEq)]
pub struct Namespace {
    /// The unique name, beginning with `/`. With `*`, which matches any text, it is a pattern for many namespaces.
    pub name: String,
    /// For a pattern: how many matching namespaces may have sockets on one node at a time.
    pub max_names: usize,
    /// Whether messages have an order and a history.
    pub class: Class,
    /// Whether members can be listed and announced.
    pub presence: bool,
    /// History retention of its rooms, overriding `[store]`.
    pub history: HistoryRule,
    /// Who may join rooms; never [`Access::Member`].
    pub allow_join: Access,
    /// Who may publish to a room.
    pub allow_publish: Access,
    /// Who may read the history of a room.
    pub allow_history: Access,
    /// Who may list the members of a room.
    pub allow_presence: Access,
    /// Who may publish to the whole namespace; never [`Access::Member`].
    pub allow_broadcast: Access,
    /// How events that have no handler are relayed.
    pub relay: Relay,
    /// Which clients get connection state recovery.
    pub recovery: Recovery,
    /// How long after a disconnect a session can be recovered.
    pub recovery_window: Duration,
    /// Overrides for some of the namespace's rooms.
    pub rooms: Vec<RoomRule>,
}

impl Namespace {
    /// Whether the name is a pattern.
    pub fn is_pattern(&self) -> bool {
        self.name.contains('*')
    }

    /// Whether some namespace name could match both `self` and `other`. Only the text before the first `*` and after
    /// the last is compared, so false positives are possible but false negatives are not.
    pub(super) fn may_overlap(&self, other: &Namespace) -> bool {
        let ((head, tail), (other_head, other_tail)) = (self.ends(), other.ends());
        let covers = |entry: &Namespace, fits: bool| entry.is_pattern() && fits;
        (covers(self, other_head.starts_with(head)) || covers(other, head.starts_with(other_head)))
            && (covers(self, other_tail.ends_with(tail)) || covers(other, tail.ends_with(other_tail)))
    }

    fn ends(&self) -> (&str, &str) {
        (self.name.split('*').next().unwrap_or_default(), self.name.rsplit('*').next().unwrap_or_default())
    }
}

impl Default for Namespace {
    fn default() -> Namespace {
        Namespace {
            name: String::new(),
            max_names: MAX_NAMES,
            class: Class::Ordered,
            presence: true,
            history: HistoryRule::default(),
            allow_join: Access::Nobody,
            allow_publish: Access::Nobody,
            allow_history: Access::Nobody,
            allow_presence: Access::Nobody,
            allow_broadcast: Access::Nobody,
            relay: Relay::Off,
            recovery: Recovery::Off,
            recovery_window: RECOVERY_WINDOW,
            rooms: Vec::new(),
        }
    }
}

/// One `[[namespace.rooms]]`: overrides for the rooms that match a pattern. Unset fields are left to less specific
/// rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoomRule {
    /// A pattern of room names, unique in its namespace. `*` matches any text, and `{user}` the name of the requesting
    /// user.
    pub pattern: String,
    /// Overrides [`Namespace::allow_join`].
    pub allow_join: Option<Access>,
    /// Overrides [`Namespace::allow_publish`].
    pub allow_publish: Option<Access>,
    /// Overrides [`Namespace::allow_history`].
    pub allow_history: Option<Access>,
    /// Overrides [`Namespace::allow_presence`].
    pub allow_presence: Option<Access>,
    /// History retention of these rooms, overriding the namespace's.
    pub history: HistoryRule,
}

/// Optional overrides of history retention.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistoryRule {
    /// Maximum number of messages retained per room.
    pub size: Option<usize>,
    /// Maximum age of a retained message.
    pub ttl: Option<Duration>,
}

impl HistoryRule {
    /// The effective retention, with unset fields taken from `wider`.
    pub fn within(&self, wider: &History) -> History {
        History { size: self.size.unwrap_or(wider.size), ttl: self.ttl.unwrap_or(wider.ttl) }
    }
}

choice! {
    /// An access level: the clients that may perform an action.
    Access {
        /// No client, unless the handler or a token allows it.
        Nobody = "nobody",
        /// Every connected client.
        Anonymous = "anonymous",
        /// Every client with a user name.
        Authenticated = "authenticated",
        /// Members of the room.
        Member = "member"
    }
}

choice! {
    /// The delivery class of a namespace's messages.
    Class {
        /// One order per room, with history and deduplication.
        Ordered = "ordered",
        /// Delivered to the current members and not stored.
        Ephemeral = "ephemeral"
    }
}

choice! {
    /// How an event that has no handler is relayed.
    Relay {
        /// The event is refused with `unhandled_event`.
        Off = "off",
        /// The event is published to the sender's rooms.
        SenderRooms = "sender_rooms"
    }
}

/// Which clients get connection state recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// No client.
    Off,
    /// Clients that request it when they connect.
    Asked,
    /// All clients.
    Always,
}

impl Setting for Recovery {
    fn read(raw: &Raw) -> Result<Self, String> {
        match bool::read(raw) {
            Ok(false) => Ok(Recovery::Off),
            Ok(true) => Ok(Recovery::Asked),
            Err(_) if word(raw).as_deref() == Some("always") => Ok(Recovery::Always),
            Err(_) => Err("needs true, false or \"always\"".to_owned()),
        }
    }

    fn literal(&self) -> String {
        match self {
            Recovery::Off => "false".to_owned(),
            Recovery::Asked => "true".to_owned(),
            Recovery::Always => quote("always"),
        }
    }
}
