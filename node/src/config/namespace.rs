//! `[[namespace]]`: what clients may do, by namespace and by room.
//!
//! Invariants: these values are what was written, checked but not weighed; which rule decides is `policy`'s business. A
//! namespace that is not written does not exist outside development, and what it does not allow is refused.

use std::time::Duration;

use super::value::{Setting, choice, quote, word};
use super::{History, Raw};

/// How long a client may be away by default.
pub(crate) const RECOVERY_WINDOW: Duration = Duration::from_secs(120);

/// How many namespaces that match one pattern may be in use on a node by default.
pub(super) const MAX_NAMES: usize = 10_000;

/// One `[[namespace]]`.
#[derive(Clone, Debug, PartialEq)]
pub struct Namespace {
    /// Its name; begins with `/`, unique. With `*`, which stands for any text, it is a pattern for many namespaces.
    pub name: String,
    /// For a pattern: how many matching namespaces may have sockets on one node at a time.
    pub max_names: usize,
    /// Whether messages have an order and a history.
    pub class: Class,
    /// Whether members can be listed and announced.
    pub presence: bool,
    /// What its rooms keep, where that differs from `[store]`.
    pub history: HistoryRule,
    /// Who may join rooms; never [`Who::Member`].
    pub allow_join: Who,
    /// Who may publish to a room.
    pub allow_publish: Who,
    /// Who may read the history of a room.
    pub allow_history: Who,
    /// Who may list the members of a room.
    pub allow_presence: Who,
    /// Who may publish to the whole namespace; never [`Who::Member`].
    pub allow_broadcast: Who,
    /// What happens to an event that nobody handles.
    pub relay: Relay,
    /// Whether clients can come back to their sessions.
    pub recovery: Recovery,
    /// How long after its connection ended a client can.
    pub recovery_window: Duration,
    /// Rules for some of its rooms.
    pub rooms: Vec<RoomRule>,
}

impl Namespace {
    /// Whether its name is a pattern.
    pub fn is_pattern(&self) -> bool {
        self.name.contains('*')
    }

    /// Whether a name could match both entries. Only the text before the first `*` and after the last is compared, so the
    /// result can be a false yes, but never a false no.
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
            allow_join: Who::Nobody,
            allow_publish: Who::Nobody,
            allow_history: Who::Nobody,
            allow_presence: Who::Nobody,
            allow_broadcast: Who::Nobody,
            relay: Relay::Off,
            recovery: Recovery::Off,
            recovery_window: RECOVERY_WINDOW,
            rooms: Vec::new(),
        }
    }
}

/// One `[[namespace.rooms]]`: what differs for the rooms that a pattern names. What is absent is not this rule's matter.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoomRule {
    /// Names of rooms; `*` stands for any text, `{user}` for the name of the user who asks. Unique in its namespace.
    pub pattern: String,
    /// As [`Namespace::allow_join`].
    pub allow_join: Option<Who>,
    /// As [`Namespace::allow_publish`].
    pub allow_publish: Option<Who>,
    /// As [`Namespace::allow_history`].
    pub allow_history: Option<Who>,
    /// As [`Namespace::allow_presence`].
    pub allow_presence: Option<Who>,
    /// What these rooms keep, where that differs from their namespace.
    pub history: HistoryRule,
}

/// What rooms keep, as far as it was said.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistoryRule {
    /// Newest messages kept per room.
    pub size: Option<usize>,
    /// Oldest age kept.
    pub ttl: Option<Duration>,
}

impl HistoryRule {
    /// What is kept where `wider` says what this rule leaves open.
    pub fn within(&self, wider: &History) -> History {
        History { size: self.size.unwrap_or(wider.size), ttl: self.ttl.unwrap_or(wider.ttl) }
    }
}

choice! {
    /// Whom something is allowed to.
    Who {
        /// Nobody, unless a program or a token says otherwise.
        Nobody = "nobody",
        /// Everybody who is connected.
        Anonymous = "anonymous",
        /// Everybody whose name is known.
        Authenticated = "authenticated",
        /// Members of the room.
        Member = "member"
    }
}

choice! {
    /// What the messages of a namespace are.
    Class {
        /// One order per room, history, repeats recognised.
        Ordered = "ordered",
        /// Sent to whoever is there, kept nowhere.
        Ephemeral = "ephemeral"
    }
}

choice! {
    /// What happens to an event that nobody handles.
    Relay {
        /// It is answered `unhandled_event`.
        Off = "off",
        /// It goes to the rooms of its sender.
        SenderRooms = "sender_rooms"
    }
}

/// Which clients can come back to their sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// None.
    Off,
    /// Those that ask for it when they connect.
    Asked,
    /// All.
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
