//! The connections that wait until their worker is the only one with their keys of `workers.route_by`.
//!
//! A connection first claims a key at its own worker, which then holds it. Unless that worker already has a grant, the
//! node waits until no other worker holds the key, and grants it. The workers keep this state, so the nodes need no
//! agreement: of two workers with claims for one key, each makes the other wait.
//!
//! A running worker may instead reply that it keeps the key. The connection then goes there, and only joins that
//! worker's grant. If the worker replies that it too is waiting for a grant, the claim of the lower [`rank`] withdraws.
//!
//! Invariant: every wait ends. A worker that no node reaches, or that never gives up a key, can therefore hold it
//! beside another, until a census finds that.

#[cfg(test)]
mod tests;
mod vacating;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use self::vacating::Vacating;
use super::peers::Remote;
use crate::{
    formats::maps::OwnMap,
    runtime::clock,
    worker::{
        ConnId, VacateId,
        event::Event,
        link::{Link, LinkId},
        rendezvous::rank,
        route::RouteKey,
    },
};

/// How long a running worker has to give up a key, after its closing window if it stops. The JavaScript client gives a
/// handshake 20 s.
const VACATE_WAIT: Duration = Duration::from_secs(15);
/// How long the output with a new key waits for the worker that has made it to confirm the claim, and then for the others.
const CONFIRM_WAIT: Duration = Duration::from_secs(3);
const TAKE_WAIT: Duration = Duration::from_secs(1);
/// The longest wait for a worker that is silent time and again, but keeps its link.
const EXTENDED_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long after a worker's arrival an earlier one may still have its keys: a handover, and then a silence until
/// the link ends by default.
const ARRIVAL_TIME: Duration = Duration::from_secs(45);
/// The most grants whose numbers a shard remembers. Of two grants for a split key, only the newer one is needed.
const GRANTS_MAX: usize = 16_384;
/// Numbers in frames lie below this.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// A linked worker.
pub(crate) struct Worker<'a> {
    pub(crate) link: &'a Arc<Link>,
    /// The end of its closing window, if it stops.
    pub(crate) stop_by: Option<Instant>,
    /// It may keep a key that it has, and then gets the connection.
    pub(crate) keeps_keys: bool,
}

enum Stage {
    /// The worker has not replied to the `CLAIM`.
    Claimed,
    /// It has no grant for the key.
    Ungranted,
    Vacating(Vacating),
}

/// What a claim does if its worker has no grant for the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// It waits for the other workers, and withdraws in favour of one that keeps the key or outranks its own.
    Claim,
    /// The same for a second key of a client, which a lingering worker may get too.
    Further,
    /// It lapses, because its worker was chosen only for having the key.
    Join,
    /// The worker has made the key. It waits only for the responsive workers, and for [`TAKE_WAIT`].
    Take,
    /// As `Take`, but no worker keeps the key unless a connection has it. The claim fails if this one does.
    Evict(LinkId),
}

impl Mode {
    fn is_for_maker(self) -> bool {
        matches!(self, Mode::Take | Mode::Evict(_))
    }
}

/// A worker at which to claim a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) link: LinkId,
    /// It is known to have had a grant for the key.
    pub(crate) has_grant: bool,
}

impl Candidate {
    pub(crate) fn mode(self) -> Mode {
        if self.has_grant { Mode::Join } else { Mode::Claim }
    }
}

struct Wait<T> {
    link: Arc<Link>,
    keys: Vec<(RouteKey, Stage)>,
    /// What the connection does once it has all its keys.
    steps: Vec<T>,
    first_key: Option<RouteKey>,
    mode: Mode,
    /// Set when the connection has to go to another worker.
    detour: Option<Outcome>,
    since: Instant,
    /// The start of the wait, or the last time at which a worker without a link had one of its keys.
    unheld_since: Instant,
    deadline: Instant,
}

/// How a wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Granted,
    /// Granted, although another worker may still hold one of the keys.
    Forced,
    /// Another worker keeps a key, or is about to get it.
    Elsewhere(Candidate),
    /// The worker that kept the key no longer has it.
    Lapsed,
    /// A key is still with a worker that only other nodes reach.
    Unreachable,
}

/// The steps of a connection whose wait has ended.
pub(crate) struct Ended<T> {
    pub(crate) conn: ConnId,
    pub(crate) link: Arc<Link>,
    pub(crate) steps: Vec<T>,
    pub(crate) outcome: Outcome,
    /// The first key that it has claimed.
    pub(crate) key: Option<RouteKey>,
}

impl<T> Wait<T> {
    fn end(self, conn: ConnId, outcome: Outcome) -> Ended<T> {
        Ended { conn, link: self.link, steps: self.steps, outcome, key: self.first_key }
    }
}

/// The waiting connections of one shard.
pub(crate) struct Claims<T> {
    shard: u8,
    next_request: u32,
    waits: OwnMap<ConnId, Wait<T>>,
    requests: OwnMap<VacateId, ConnId>,
    /// The waits that may be able to go on.
    changed: Vec<ConnId>,
    /// For each worker, when it began to take clients, and the workers that had connections then.
    arrivals: BTreeMap<LinkId, (Instant, Vec<LinkId>)>,
    /// The latest grants, oldest first.
    grants: VecDeque<((LinkId, RouteKey), u64)>,
}

impl<T> Default for Claims<T> {
    fn default() -> Claims<T> {
        Claims::new(0)
    }
}

impl<T> Claims<T> {
    pub(crate) fn new(shard: u8) -> Claims<T> {
        let (next_request, waits, requests, changed, arrivals, grants) = Default::default();
        Claims { shard, next_request, waits, requests, changed, arrivals, grants }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waits.is_empty()
    }

    /// Whether [`Claims::next_ended`] has anything to examine.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn is_waiting(&self, conn: ConnId) -> bool {
        !self.is_empty() && self.waits.contains_key(&conn)
    }

    /// Claims keys, each for one namespace or for all (""), and keeps `step` until the connection has all its keys.
    pub(crate) fn insert(&mut self, conn: ConnId, link: &Arc<Link>, keys: &[(RouteKey, &str)], step: T, now: Instant) {
        let (since, deadline) = (now, now + VACATE_WAIT);
        let new = || Wait {
            link: link.clone(),
            keys: Vec::new(),
            steps: Vec::new(),
            first_key: keys.first().map(|(key, _)| *key),
            mode: Mode::Claim,
            detour: None,
            since,
            unheld_since: since,
            deadline,
        };
        let wait = self.waits.entry(conn).or_insert_with(new);
        for &(key, namespace) in keys {
            link.queue(Event::Claim { conn, key, namespace });
            wait.keys.push((key, Stage::Claimed));
        }
        wait.steps.push(step);
        self.changed.push(conn);
    }

    /// Sets the mode of the claim that has just been inserted.
    pub(crate) fn set_mode(&mut self, conn: ConnId, mode: Mode) {
        if let Some(wait) = self.waits.get_mut(&conn) {
            wait.mode = mode;
            if mode.is_for_maker() {
                wait.deadline = wait.since + CONFIRM_WAIT;
            }
        }
    }

    /// Ends a wait without its steps. The worker holds the keys until the connection has ended there.
    pub(crate) fn cancel(&mut self, conn: ConnId) {
        if let Some(wait) = self.waits.remove(&conn) {
            self.forget_requests(wait.keys);
        }
    }

    fn forget_requests(&mut self, keys: Vec<(RouteKey, Stage)>) {
        for (_, stage) in keys {
            if let Stage::Vacating(vacating) = stage {
                self.requests.remove(&vacating.request());
            }
        }
    }

    pub(crate) fn handle_claimed(&mut self, link: LinkId, conn: ConnId, key: RouteKey, granted: bool) {
        let Some(wait) = self.waits.get_mut(&conn).filter(|wait| wait.link.id() == link) else { return };
        let keys = &mut wait.keys;
        match keys.iter().position(|(claimed, stage)| *claimed == key && matches!(stage, Stage::Claimed)) {
            Some(index) if granted => _ = keys.swap_remove(index),
            Some(_) if wait.mode == Mode::Join => wait.detour = Some(Outcome::Lapsed),
            Some(index) => keys[index].1 = Stage::Ungranted,
            None => return,
        }
        self.changed.push(conn);
    }

    pub(crate) fn handle_vacated(&mut self, link: LinkId, request: VacateId, highest: u64) {
        if let Some((conn, vacating)) = self.vacating(request)
            && vacating.note_vacated(link, highest)
        {
            self.changed.push(conn);
        }
    }

    pub(crate) fn handle_contested(&mut self, link: LinkId, request: VacateId) {
        if let Some((conn, vacating)) = self.vacating(request) {
            vacating.note_contested(link);
            self.changed.push(conn);
        }
    }

    fn vacating(&mut self, request: VacateId) -> Option<(ConnId, &mut Vacating)> {
        let conn = *self.requests.get(&request)?;
        self.waits.get_mut(&conn)?.keys.iter_mut().find_map(|(_, stage)| {
            let Stage::Vacating(vacating) = stage else { return None };
            (vacating.request() == request).then_some((conn, vacating))
        })
    }

    pub(crate) fn handle_kept(&mut self, link: LinkId, request: VacateId) {
        if let Some(&conn) = self.requests.get(&request)
            && let Some(wait) = self.waits.get_mut(&conn)
        {
            wait.detour.get_or_insert(Outcome::Elsewhere(Candidate { link, has_grant: true }));
            self.changed.push(conn);
        }
    }

    /// Records which workers have begun to take clients.
    pub(crate) fn note_workers(&mut self, links: &[Arc<Link>], now: Instant) {
        self.arrivals.retain(|id, _| links.iter().any(|link| link.id() == *id));
        let loaded = || links.iter().filter(|link| link.connections() > 0).map(|link| link.id()).collect();
        for link in links.iter().filter(|link| link.takes_clients()) {
            self.arrivals.entry(link.id()).or_insert_with(|| (now, loaded()));
        }
    }

    /// Has every wait examined again, because time has passed.
    pub(crate) fn tick(&mut self) {
        self.changed.extend(self.waits.keys());
    }

    /// Advances the waits that have changed, up to the first that ends. `remote` is
    /// [`Peers::remote`](super::peers::Peers::remote).
    pub(crate) fn next_ended<'a>(
        &mut self,
        workers: &(impl Iterator<Item = Worker<'a>> + Clone),
        remote: impl Fn(RouteKey, Instant) -> Remote,
        now: Instant,
    ) -> Option<Ended<T>> {
        while let Some(conn) = self.changed.pop() {
            let Some(mut wait) = self.waits.remove(&conn) else { continue };
            let mut keys = std::mem::take(&mut wait.keys);
            let mut is_forced = false;
            keys.retain_mut(|(key, stage)| {
                if wait.detour.is_some() {
                    return true;
                }
                if matches!(stage, Stage::Ungranted) || (matches!(stage, Stage::Claimed) && wait.deadline <= now) {
                    *stage = Stage::Vacating(self.begin_vacating(conn));
                    if wait.mode.is_for_maker() {
                        wait.deadline = now + TAKE_WAIT;
                    }
                }
                let Stage::Vacating(vacating) = stage else { return true };
                let remote = if wait.mode.is_for_maker() { Remote::Free } else { remote(*key, wait.unheld_since) };
                if remote == Remote::Held {
                    wait.unheld_since = now;
                }
                let Some(is_late) = self.await_others(*key, vacating, &mut wait, workers.clone(), now) else {
                    return true;
                };
                if remote != Remote::Free {
                    wait.detour = (wait.deadline <= now).then_some(Outcome::Unreachable);
                    return true;
                }
                is_forced |= is_late;
                self.requests.remove(&vacating.request());
                self.grant(&wait.link, *key, vacating.highest());
                false
            });
            if let Some(outcome) = wait.detour {
                self.forget_requests(keys);
                return Some(wait.end(conn, outcome));
            }
            if keys.is_empty() {
                return Some(wait.end(conn, if is_forced { Outcome::Forced } else { Outcome::Granted }));
            }
            self.waits.insert(conn, Wait { keys, ..wait });
        }
        None
    }

    fn grant(&mut self, link: &Link, key: RouteKey, highest: u64) {
        let number = clock::wall_ms().max(highest.saturating_add(1)).min(NUMBER_MAX);
        link.queue(Event::Grant(key, number));
        if self.grants.len() == GRANTS_MAX {
            self.grants.pop_front();
        }
        self.grants.push_back(((link.id(), key), number));
    }

    /// The number of each recent grant.
    pub(crate) fn grants(&self) -> BTreeMap<(LinkId, RouteKey), u64> {
        self.grants.iter().copied().collect()
    }

    /// Requests that a worker forgets a key once no connection has it. The reply is ignored.
    pub(crate) fn revoke(&mut self, link: &Link, key: RouteKey) {
        link.queue(Event::Vacate(self.next_request(), key));
    }

    fn begin_vacating(&mut self, conn: ConnId) -> Vacating {
        let request = self.next_request();
        self.requests.insert(request, conn);
        Vacating::new(request)
    }

    fn next_request(&mut self) -> VacateId {
        self.next_request = self.next_request.wrapping_add(1);
        VacateId::new(self.shard, self.next_request)
    }

    /// Sends `VACATE` or `LOCATE` to the workers that have not had it. Returns `None` while the key has to wait for any of them,
    /// and then whether one was late.
    fn await_others<'a>(
        &self,
        key: RouteKey,
        vacating: &mut Vacating,
        wait: &mut Wait<T>,
        workers: impl Iterator<Item = Worker<'a>>,
        now: Instant,
    ) -> Option<bool> {
        let mut waits = false;
        let mut is_late = false;
        let workers = workers.filter(|it| !it.link.hello().is_unlisted && !it.link.has_ended());
        for Worker { link: other, stop_by, keeps_keys } in workers {
            // A `VACATE` would cost a worker that has only just linked an idle key, so the request waits for its `READY`.
            let is_linking = other.is_starting() && other.is_open() && other.hello().keys.is_some_and(|keys| keys > 0);
            let may_keep = keeps_keys && !matches!(wait.mode, Mode::Evict(_));
            if other.id() == wait.link.id() || (!is_linking && !vacating.request_from(other, key, may_keep)) {
                continue;
            }
            if wait.mode.is_for_maker() {
                let is_holder = wait.mode == Mode::Evict(other.id());
                waits |= is_holder || (now < wait.deadline && !other.is_silent());
                if is_holder && wait.deadline <= now {
                    wait.detour = Some(Outcome::Elsewhere(Candidate { link: other.id(), has_grant: true }));
                }
            } else if vacating.is_contested_by(other.id()) && keeps_keys && rank(key, other) > rank(key, &wait.link) {
                wait.detour = Some(Outcome::Elsewhere(Candidate { link: other.id(), has_grant: other.lingers() }));
                return None;
            } else if !other.is_silent() {
                let is_overdue = wait.deadline <= now && stop_by.is_none_or(|by| by + VACATE_WAIT <= now);
                waits |= !is_overdue;
                is_late |= is_overdue;
            } else if keeps_keys || self.may_hold(other, &wait.link, now) {
                // Its link ends after `workers.timeout`. If it returns before, it needs time for its handlers.
                wait.deadline = (now + VACATE_WAIT).min(wait.since + EXTENDED_WAIT_MAX);
                waits = true;
            }
        }
        (!waits).then_some(is_late)
    }

    /// Whether a silent worker that keeps no keys can have had one that `owner` is to get.
    fn may_hold(&self, silent: &Link, owner: &Link, now: Instant) -> bool {
        let is_predecessor =
            |(at, loaded): &(Instant, Vec<LinkId>)| now < *at + ARRIVAL_TIME && loaded.contains(&silent.id());
        (silent.is_stopping() && silent.duty().has_served())
            || self.arrivals.get(&owner.id()).is_some_and(is_predecessor)
    }
}
