//! Authorization: the `[[namespace]]` rules, compiled once from the configuration and consulted for every decision.
//!
//! The first of these that applies decides:
//! 1. The handler (`Decision::Allow` or `Refuse`). The policy is then not consulted.
//! 2. A token capability that allows the action. Capabilities never deny; without a match, the next steps decide.
//! 3. Ownership. The room `user:NAME` belongs to that user, and only a pattern that itself begins with `user:` can open
//!    it to others. The room named after a socket id belongs to that socket, and no pattern applies to it.
//! 4. The most specific room rule that sets the action: most literal characters, then most `{user}`, then fewest `*`.
//! 5. The namespace's rule.
//! 6. The default. In development mode everything is allowed. Otherwise nothing is, and only configured namespaces
//!    exist.
//!
//! Invariants:
//! - A pattern with `{user}` covers every room of its shape and admits only the user named in the room, regardless of
//!   less specific rules. A user name is compared literally, never read as a pattern.
//! - A refusal does not depend on whether the room exists.
//! - A decision does not allocate.

use std::time::Duration;

use mesh::{
    room::RoomKey,
    slot::{Retention, RetentionLimits},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

mod capability;
pub(crate) mod credentials;
mod namespaces;
pub(crate) mod recovery;
pub(crate) mod refusal;
pub(crate) mod replay;
#[cfg(test)]
mod tests;
pub(crate) mod value_log;

use crate::config::{
    Access, Class, History, HistoryRule, Namespace, NodeConfig, RECOVERY_WINDOW, Recovery, Relay, RoomRule,
    namespace_table::Namespaces,
    pattern::{Fit, Pattern, Rank},
};
pub(crate) use capability::Capability;
use namespaces::Occupancy;
use recovery::WorkerRetention;
use replay::ReplayRooms;

/// An action that a client requests. Tokens write it in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    /// Join a room.
    Join,
    /// Publish to a room.
    Publish,
    /// Read the history of a room.
    History,
    /// List the members of a room, or appear in that list.
    Presence,
    /// Publish to a whole namespace. A token cannot grant this, because capabilities apply to rooms.
    #[serde(skip)]
    Broadcast,
}

/// The client that requests an action.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Subject<'a> {
    /// The name of the user; `None` = anonymous.
    pub(crate) user: Option<&'a str>,
    /// The capabilities in the user's token.
    pub(crate) capabilities: &'a [Capability],
    /// Whether the client is a member of the room.
    pub(crate) member: bool,
}

/// Why an action is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// The client is anonymous, and signing in could allow the action.
    Unauthorized,
    /// Only members of the room may perform the action.
    NotMember,
    /// The action is not allowed.
    Forbidden,
}

/// Which rule decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule<'a> {
    /// The default: development mode, or a namespace that is not configured.
    Default,
    /// The token's capability with this room pattern.
    Token(&'a str),
    /// The room belongs to another user.
    Owner,
    /// The room rule with this pattern.
    Room(&'a str),
    /// The namespace's rule.
    Namespace,
}

/// A decision and the rule that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict<'a> {
    /// The decision.
    pub(crate) result: Result<(), Denied>,
    /// The rule that made the decision.
    pub(crate) rule: Rule<'a>,
}

/// The prefix of a user's own room, followed by the user name.
pub(crate) const USER_ROOM: &str = "user:";

/// The rules of all namespaces and rooms.
#[derive(Debug)]
pub(crate) struct Policy {
    /// Development mode: namespaces that are not configured exist and allow everything.
    development: bool,
    history: History,
    namespaces: Namespaces<Rules>,
    occupancy: Occupancy,
    worker_retention: WorkerRetention,
    replay: ReplayRooms,
}

#[derive(Debug)]
struct Rules {
    config: Namespace,
    /// The room rules, most specific first.
    rooms: Vec<Compiled>,
}

#[derive(Debug)]
struct Compiled {
    pattern: Pattern,
    rule: RoomRule,
}

impl Policy {
    /// Compiles the policy of a validated configuration.
    pub(crate) fn new(config: &NodeConfig) -> Policy {
        Policy {
            development: config.development,
            history: config.store.history.clone(),
            namespaces: Namespaces::new(config, Rules::new),
            occupancy: Occupancy::default(),
            worker_retention: WorkerRetention::default(),
            replay: ReplayRooms::default(),
        }
    }

    /// Adds the rooms that have a replay.
    pub(crate) fn with_replay(self, replay: ReplayRooms) -> Policy {
        Policy { replay, ..self }
    }

    /// Whether a room has a replay. The empty name stands for the whole namespace.
    pub(crate) fn has_replay(&self, room: &str) -> bool {
        self.replay.covers(room)
    }

    /// Whether a room keeps its latest event for each name in `replay.retain`.
    pub(crate) fn has_values(&self, room: &str) -> bool {
        self.replay.has_values(room)
    }

    /// Whether `workers.history` selects a room.
    pub(crate) fn is_history_room(&self, room: &str) -> bool {
        self.replay.is_excluded(room)
    }

    pub(crate) fn stores_for_joins(&self, room: &str) -> bool {
        self.has_replay(room) || self.has_values(room)
    }

    /// Whether a stored room serves `replay`: its events are replayed to joining sockets, or it is a hidden room that
    /// holds a latest event for `replay.retain`.
    pub(crate) fn is_replay_room(&self, room: &RoomKey) -> bool {
        !room.holds_edits() && (self.has_replay(room.room()) || value_log::parse(room.room()).is_some())
    }

    /// Takes over what is not configured from the policy that this one replaces on reload.
    pub(crate) fn inherit(&mut self, previous: &Policy) {
        self.occupancy = previous.occupancy.clone();
        self.worker_retention = previous.worker_retention.clone();
    }

    /// Makes every namespace retain what a worker's session can have missed in this time.
    pub(crate) fn retain_for_workers(&mut self, retention: WorkerRetention) {
        self.worker_retention = retention;
    }

    /// Whether a namespace exists: by its name, or because it matches a pattern.
    pub(crate) fn has(&self, namespace: &str) -> bool {
        self.development || self.namespaces.get(namespace).is_some()
    }

    /// Counts a new socket in a namespace. Returns `false` if the namespace's pattern already has `max_names` other
    /// namespaces in use on this node. After `true`, call [`Policy::leave_namespace`] once when the socket is gone.
    #[must_use]
    pub(crate) fn enter_namespace(&self, namespace: &str) -> bool {
        let rules = self.namespaces.by_pattern(namespace).and_then(|_| self.namespaces.get(namespace));
        rules.is_none_or(|rules| self.occupancy.enter(namespace, &rules.config))
    }

    /// Undoes [`Policy::enter_namespace`].
    pub(crate) fn leave_namespace(&self, namespace: &str) {
        if self.namespaces.by_pattern(namespace).is_some() {
            self.occupancy.leave(namespace);
        }
    }

    /// Up to `max` of the namespaces that exist through a pattern and have sockets on this node.
    pub(crate) fn matched_namespaces(&self, max: usize) -> Vec<String> {
        self.occupancy.names(max)
    }

    /// Whether presence is enabled in the namespace.
    pub(crate) fn presence(&self, namespace: &str) -> bool {
        self.namespaces.get(namespace).map_or(self.development, |rules| rules.config.presence)
    }

    /// The namespace's delivery class, which decides whether messages are ordered and stored.
    pub(crate) fn class(&self, namespace: &str) -> Class {
        self.namespaces.get(namespace).map_or(Class::Ordered, |rules| rules.config.class)
    }

    /// How the namespace relays events that have no handler.
    pub(crate) fn relay(&self, namespace: &str) -> Relay {
        self.namespaces.get(namespace).map_or(Relay::Off, |rules| rules.config.relay)
    }

    /// Decides whether `who` may perform the action. `room` is ignored for a broadcast.
    pub(crate) fn decide(&self, namespace: &str, room: &str, action: Action, who: Subject<'_>) -> Result<(), Denied> {
        self.explain(namespace, room, action, who).result
    }

    /// Like `decide`, but also returns the rule that decided.
    pub(crate) fn explain<'a>(&'a self, namespace: &str, room: &str, action: Action, who: Subject<'a>) -> Verdict<'a> {
        let who = Subject { user: who.user.filter(|user| !user.is_empty()), ..who };
        let owner = (action != Action::Broadcast).then(|| room.strip_prefix(USER_ROOM)).flatten();
        let foreign = owner.is_some_and(|owner| who.user != Some(owner));
        let allows = |capability: &&Capability| capability.allows(room, foreign, action, who.user);
        if let Some(capability) = who.capabilities.iter().find(allows) {
            return Verdict { result: Ok(()), rule: Rule::Token(capability.rooms()) };
        }
        let rules = self.namespaces.get(namespace);
        if action != Action::Broadcast
            && let Some(verdict) = rules.and_then(|rules| rules.room_verdict(room, foreign, action, who))
        {
            return verdict;
        }
        if foreign {
            return Verdict { result: Err(Denied::Forbidden), rule: Rule::Owner };
        }
        match rules {
            Some(rules) => Verdict { result: who.may(rules.namespace_access(action)), rule: Rule::Namespace },
            None if self.development => Verdict { result: Ok(()), rule: Rule::Default },
            None => Verdict { result: Err(Denied::Forbidden), rule: Rule::Default },
        }
    }

    /// Which clients of the namespace get connection state recovery.
    pub(crate) fn recovery(&self, namespace: &str) -> Recovery {
        let unconfigured = if self.development { Recovery::Asked } else { Recovery::Off };
        self.namespaces.get(namespace).map_or(unconfigured, |rules| match rules.config.class {
            Class::Ordered => rules.config.recovery,
            Class::Ephemeral => Recovery::Off,
        })
    }

    /// How long after a disconnect a client can recover its session.
    pub(crate) fn recovery_window(&self, namespace: &str) -> Duration {
        self.namespaces
            .get(namespace)
            .map_or(RECOVERY_WINDOW, |rules| rules.config.recovery_window)
            .max(self.worker_retention.get())
    }

    /// The limits on the history that clients can read in a room.
    pub(crate) fn history(&self, namespace: &str, room: &str) -> History {
        if recovery::is_record(room) {
            return History {
                size: recovery::RECORDS_KEPT,
                ttl: recovery::RECORD_TTL.max(self.recovery_window(namespace)),
            };
        }
        self.replay.extend(room, self.configured_history(namespace, room))
    }

    fn configured_history(&self, namespace: &str, room: &str) -> History {
        let Some(rules) = self.namespaces.get(namespace) else { return self.history.clone() };
        let matching = rules.rooms.iter().filter(|compiled| compiled.pattern.matches_shape(room));
        // `size` and `ttl` each come from the most specific rule that sets them.
        let merged = matching.fold(HistoryRule::default(), |merged, Compiled { rule, .. }| HistoryRule {
            size: merged.size.or(rule.history.size),
            ttl: merged.ttl.or(rule.history.ttl),
        });
        merged.within(&rules.config.history.within(&self.history))
    }

    /// The longest retention time of any room.
    pub(crate) fn longest_ttl(&self) -> Duration {
        let namespaces = self.namespaces.values();
        let rules = namespaces
            .flat_map(|rules| rules.rooms.iter().map(|compiled| &compiled.rule.history).chain([&rules.config.history]));
        let written = rules.filter_map(|rule| rule.ttl).chain(self.replay.ttl());
        let recovering = self.namespaces.values().filter(|rules| rules.config.recovery != Recovery::Off);
        let windows = recovering.flat_map(|rules| [rules.config.recovery_window, recovery::RECORD_TTL]);
        let open = self.development.then_some(recovery::RECORD_TTL);
        written.chain(windows).chain(open).fold(self.history.ttl.max(self.worker_retention.get()), Duration::max)
    }
}

impl Retention for Policy {
    /// Retains the readable history, plus the messages that recovering sessions need.
    fn keep(&self, room: &RoomKey) -> RetentionLimits {
        let shown = self.show(room);
        let is_off = self.recovery(room.namespace()) == Recovery::Off && self.worker_retention.get().is_zero();
        if is_off || recovery::is_record(room.room()) || value_log::parse(room.room()).is_some() {
            return shown;
        }
        let (size, ttl) = (shown.size.max(recovery::MISSED_MAX), shown.ttl.max(self.recovery_window(room.namespace())));
        RetentionLimits { size, ttl, ..shown }
    }

    fn show(&self, room: &RoomKey) -> RetentionLimits {
        let History { size, ttl } = self.history(room.namespace(), room.room());
        let size = if room.holds_users() { recovery::USER_RECORDS_KEPT } else { size };
        RetentionLimits { size: u32::try_from(size).unwrap_or(u32::MAX), ttl, since_ms: 0 }
    }
}

impl Rules {
    fn new(written: &Namespace) -> Rules {
        let compile = |rule: &RoomRule| Compiled { pattern: Pattern::new(&rule.pattern), rule: rule.clone() };
        let mut rooms: Vec<Compiled> = written.rooms.iter().map(compile).collect();
        rooms.sort_by_key(|compiled| std::cmp::Reverse(compiled.pattern.rank()));
        Rules { config: written.clone(), rooms }
    }

    fn namespace_access(&self, action: Action) -> Access {
        match action {
            Action::Join => self.config.allow_join,
            Action::Publish => self.config.allow_publish,
            Action::History => self.config.allow_history,
            Action::Presence => self.config.allow_presence,
            Action::Broadcast => self.config.allow_broadcast,
        }
    }

    /// The verdict of the most specific rule for this room and action; `None` if no rule applies.
    fn room_verdict(&self, room: &str, foreign: bool, action: Action, who: Subject<'_>) -> Option<Verdict<'_>> {
        // Set when a rule matches the room for a different user. Another rule of the same rank may still match this
        // user.
        let mut names_another: Option<(Rank, Verdict<'_>)> = None;
        for Compiled { pattern, rule } in &self.rooms {
            if names_another.is_some_and(|(rank, _)| rank != pattern.rank()) {
                break;
            }
            let Some(allow) = rule.allows(action).filter(|_| !foreign || rule.pattern.starts_with(USER_ROOM)) else {
                continue;
            };
            match pattern.fit(room, who.user) {
                Fit::No => {}
                Fit::Yes => return Some(Verdict { result: who.may(allow), rule: Rule::Room(&rule.pattern) }),
                Fit::NamesAnother => {
                    let anonymous = who.user.is_none() && allow != Access::Nobody;
                    let denied = if anonymous { Denied::Unauthorized } else { Denied::Forbidden };
                    let verdict = Verdict { result: Err(denied), rule: Rule::Room(&rule.pattern) };
                    names_another.get_or_insert((pattern.rank(), verdict));
                }
            }
        }
        names_another.map(|(_, verdict)| verdict)
    }
}

impl RoomRule {
    fn allows(&self, action: Action) -> Option<Access> {
        match action {
            Action::Join => self.allow_join,
            Action::Publish => self.allow_publish,
            Action::History => self.allow_history,
            Action::Presence => self.allow_presence,
            Action::Broadcast => None,
        }
    }
}

impl Subject<'_> {
    fn may(&self, allow: Access) -> Result<(), Denied> {
        match allow {
            Access::Nobody => Err(Denied::Forbidden),
            Access::Anonymous => Ok(()),
            Access::Authenticated if self.user.is_some() => Ok(()),
            Access::Authenticated => Err(Denied::Unauthorized),
            Access::Member if self.member => Ok(()),
            Access::Member => Err(Denied::NotMember),
        }
    }
}
