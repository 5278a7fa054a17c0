//! What the rules of `workers.route_by` have done on this node, for `starling status`.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Match;
use crate::{
    config::route_by::{RULES_MAX, RouteBy},
    metrics::{KeyMove, Metrics, ProblemKind},
};

/// How long a fault stays in the report.
const REPORTED_FOR: Duration = Duration::from_mins(5);

/// A sign that the rules do not suit the application.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// A worker has made a key that another has open.
    Collision,
    /// A socket has moved many times in a row.
    Alternation,
    /// A worker has refused a socket that moved to it.
    Refusal,
}

#[derive(Debug, Default)]
pub(crate) struct Activity {
    matches: [AtomicU64; RULES_MAX],
    /// When each [`Fault`] last occurred.
    faults: Mutex<[Option<Instant>; 3]>,
}

impl Activity {
    pub(crate) fn count(&self, matches: &[Match<'_>]) {
        for found in matches {
            self.count_rule(found.rule);
        }
    }

    pub(crate) fn count_rule(&self, rule: u8) {
        self.matches[usize::from(rule)].fetch_add(1, Relaxed);
    }

    pub(crate) fn note(&self, fault: Fault, now: Instant) {
        self.faults.lock()[fault as usize] = Some(now);
    }

    /// `None` without rules.
    pub(crate) fn report(&self, rules: &[RouteBy], metrics: &Metrics, now: Instant) -> Option<RoutingReport> {
        let is_recent = |fault: Fault| self.faults.lock()[fault as usize].is_some_and(|at| now < at + REPORTED_FOR);
        let of_rule = |(rule, matches): (&RouteBy, &AtomicU64)| RuleReport {
            rule: rule.to_string(),
            matches: matches.load(Relaxed),
        };
        (!rules.is_empty()).then(|| RoutingReport {
            rules: rules.iter().zip(&self.matches).map(of_rule).collect(),
            moved: metrics.worker_key_moves.of(KeyMove::Moved).get(),
            refused: metrics.worker_key_moves.of(KeyMove::Refused).get(),
            failed: metrics.worker_key_moves.of(KeyMove::Failed).get(),
            dropped_rooms: metrics.worker_key_rooms_dropped.get(),
            has_collisions: is_recent(Fault::Collision),
            has_alternation: is_recent(Fault::Alternation),
            has_refusals: is_recent(Fault::Refusal),
        })
    }
}

/// What the rules of `workers.route_by` have done since a node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct RoutingReport {
    /// The rules, in their order.
    pub(crate) rules: Vec<RuleReport>,
    /// Connections that have moved to the worker of a key.
    pub(crate) moved: u64,
    /// Connections that the worker of their key has refused, and that were closed.
    pub(crate) refused: u64,
    /// Connections that were closed because they could not reach the worker of their key.
    pub(crate) failed: u64,
    /// Room memberships that have ended with a move.
    pub(crate) dropped_rooms: u64,
    /// Whether a worker has made a key that another had open, within the last five minutes.
    pub(crate) has_collisions: bool,
    /// Whether a socket has moved back and forth within that time.
    pub(crate) has_alternation: bool,
    /// Whether a worker has refused a move within that time.
    pub(crate) has_refusals: bool,
}

impl RoutingReport {
    /// The total of several nodes' reports. `None` if there is none.
    pub(crate) fn sum<'a>(reports: impl Iterator<Item = &'a RoutingReport>) -> Option<RoutingReport> {
        let mut total: Option<RoutingReport> = None;
        for report in reports {
            total.get_or_insert_default().add(report);
        }
        total
    }

    fn add(&mut self, other: &RoutingReport) {
        for rule in &other.rules {
            match self.rules.iter_mut().find(|known| known.rule == rule.rule) {
                Some(known) => known.matches += rule.matches,
                None => self.rules.push(rule.clone()),
            }
        }
        self.moved += other.moved;
        self.refused += other.refused;
        self.failed += other.failed;
        self.dropped_rooms += other.dropped_rooms;
        self.has_collisions |= other.has_collisions;
        self.has_alternation |= other.has_alternation;
        self.has_refusals |= other.has_refusals;
    }

    /// The recent faults, each with its description.
    pub(crate) fn problems(&self) -> Vec<(ProblemKind, String)> {
        let collision = "two workers have had the same key of workers.route_by open: one has sent a key that clients \
                         were using in the other. Rooms need names that are unique across processes";
        let refusal = "the middleware has refused sockets that moved to the worker of their key, so their clients had \
                       to reconnect. A move repeats the handshake's token, which must still be valid";
        let alternation = "a socket moves back and forth, because it uses keys of workers.route_by in two workers at \
                           once. Give each room its own connection";
        let all = [
            (self.has_collisions, ProblemKind::KeyCollision, collision),
            (self.has_refusals, ProblemKind::MovesRefused, refusal),
            (self.has_alternation, ProblemKind::SocketsAlternate, alternation),
        ];
        all.into_iter().filter(|(is_recent, ..)| *is_recent).map(|(_, kind, text)| (kind, text.to_owned())).collect()
    }

    /// A line for each rule, and one for the moves if there were any.
    pub(crate) fn lines(&self) -> Vec<String> {
        let RoutingReport { rules, moved, refused, failed, dropped_rooms, .. } = self;
        let mut lines = Vec::from_iter(rules.iter().map(|it| format!("rule {}: {} match(es)", it.rule, it.matches)));
        if moved + refused + failed > 0 {
            lines.push(format!(
                "moves to a key's worker: {moved} done, {refused} refused, {failed} failed; {dropped_rooms} room(s) dropped"
            ));
        }
        lines
    }
}

/// One rule of `workers.route_by`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RuleReport {
    /// The rule, as it is configured.
    pub(crate) rule: String,
    /// How often it has found a key.
    pub(crate) matches: u64,
}

/// The keys of `workers.route_by` that a worker has, on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct KeyCounts {
    /// The keys that have a connection.
    pub(crate) open: u64,
    /// The keys that it only remembers.
    pub(crate) idle: u64,
    /// The idle keys that it has forgotten, because it had too many.
    pub(crate) forgotten: u64,
}
