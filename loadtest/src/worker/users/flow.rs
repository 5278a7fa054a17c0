//! Moves users from step to step: loops, pauses, timeouts, barriers, and the start and end of a hold.

use std::rc::Rc;
use std::time::Duration;

use super::{Effect, Inbox, Status, Users};
use crate::scenario::journey::{Action, Step};

/// A user lets others run after this many steps without a pause.
const STEPS_AT_ONCE: usize = 64;
/// The longest pause of `loadtest try`.
const TRY_PAUSE_NS: u64 = 250_000_000;
/// The rounds of an endless `repeat` in `loadtest try`.
const TRY_ROUNDS: u32 = 3;

impl Users {
    /// Starts the activity of all users. They are spread over one round, because real users do not act in step.
    pub(crate) fn start_hold(&mut self, start_ns: u64, end_ns: u64) {
        self.end_ns = end_ns;
        self.groups.iter_mut().for_each(|group| group.is_interrupted = false);
        for index in 0..self.planned {
            if self.users[index].status == Status::Idle {
                let user = &mut self.users[index];
                // An event that the previous hold left would end the wrong `wait`, and so shift all later ones.
                if user.position > self.journey.activity {
                    user.inbox = Inbox::default();
                }
                user.position = self.journey.activity;
                user.rounds.clear();
                let delay_ns = fastrand::u64(..=self.shorten(self.journey.round_ns(self.seat(index))));
                self.enter(index, Status::Due, Some(start_ns.saturating_add(delay_ns)));
            }
        }
    }

    /// Stops the users at the end of a hold, and returns whether all have stopped. A reply that the server owes gets its
    /// whole timeout, so that a short hold does not hide a missing one.
    pub(crate) fn end_hold(&mut self) -> bool {
        self.end_ns = 0;
        for index in 0..self.planned {
            let user = &self.users[index];
            let is_interrupted = user.status == Status::Due || !user.has_arrived;
            self.group_mut(index).is_interrupted |= is_interrupted;
        }
        for index in 0..self.planned {
            let stops = match self.pending(index) {
                None | Some(Action::Meet) => true,
                Some(Action::Wait { .. }) => self.group(index).is_interrupted,
                Some(_) => false,
            };
            if stops && self.is_active(index) {
                self.enter(index, Status::Idle, None);
            }
        }
        !(0..self.planned).any(|index| self.is_active(index))
    }

    /// Stops the activity at once.
    pub(crate) fn halt(&mut self) {
        self.end_ns = 0;
        for index in 0..self.planned {
            if self.is_active(index) {
                self.enter(index, Status::Idle, None);
            }
        }
    }

    /// Whether this is the hold of `loadtest try`, and no user has a step left.
    pub(crate) fn is_try_over(&self) -> bool {
        self.source.is_try && self.end_ns > 0 && !(0..self.planned).any(|index| self.is_active(index))
    }

    /// Handles the earliest pause or timeout that has ended. Returns whether there was one.
    pub(crate) fn handle_timeout(&mut self, now_ns: u64) -> bool {
        let Some(&(due_ns, index)) = self.timers.first().filter(|(due_ns, _)| *due_ns <= now_ns) else { return false };
        let missing = match self.pending(index) {
            None => {
                self.slip.record_ns(now_ns - due_ns);
                self.advance(index, due_ns, now_ns);
                return true;
            }
            Some(Action::Connect { .. }) => {
                self.enter(index, Status::Busy, None);
                self.effects.push_back((index, Effect::ConnectTimedOut));
                return true;
            }
            Some(Action::Wait { .. }) if self.users[index].inbox.has_dropped() => {
                "earlier events exceeded the user's buffer, and no matching event"
            }
            Some(Action::Wait { .. }) => "no matching event",
            Some(Action::Emit { .. }) => "no ack",
            Some(_) => "no response",
        };
        let timeout = Duration::from_nanos(self.journey.steps[self.users[index].position].timeout_ns);
        self.fail(index, &format!("{missing} arrived within {}", humantime::format_duration(timeout)), now_ns);
        true
    }

    /// Takes steps until the user has to wait. It should have continued at `due_ns`.
    pub(super) fn advance(&mut self, index: usize, due_ns: u64, now_ns: u64) {
        let journey = Rc::clone(&self.journey);
        self.enter(index, Status::Due, None);
        for _ in 0..STEPS_AT_ONCE {
            let user = &mut self.users[index];
            if !user.has_arrived && user.position == journey.activity {
                user.has_arrived = true;
                self.effects.push_back((index, Effect::Arrived));
            }
            if user.has_arrived && now_ns >= self.end_ns {
                self.group_mut(index).is_interrupted = true;
                return self.enter(index, Status::Idle, None);
            }
            let Some(step) = journey.steps.get(user.position) else {
                self.result.finished += 1;
                self.enter(index, Status::Idle, None);
                return self.open_barriers(index, now_ns);
            };
            (user.since_ns, user.reached) = (now_ns, user.reached.max(user.position + 1));
            if !step.seats[self.seat(index)] {
                self.users[index].position += 1;
            } else if let Err(reason) = self.take(index, step, due_ns, now_ns) {
                return self.fail(index, &reason, now_ns);
            }
            let user = &self.users[index];
            if user.status != Status::Due || user.timer_ns.is_some() {
                return;
            }
        }
        self.enter(index, Status::Due, Some(now_ns));
    }

    /// Begins a step. If it ends at once, the user is left due, without a timer.
    fn take(&mut self, index: usize, step: &Step, due_ns: u64, now_ns: u64) -> Result<(), String> {
        if !self.users[index].has_arrived
            && matches!(step.action, Action::Think(_) | Action::Meet | Action::Wait { .. })
        {
            self.effects.push_back((index, Effect::Paused));
        }
        if step.action.series().is_some() {
            self.enter(index, Status::Busy, Some(now_ns.saturating_add(step.timeout_ns)));
        }
        if let Some(lane) = step.lane {
            self.prepare_probe(index, lane, due_ns);
        }
        match &step.action {
            Action::Request { method, http, body, .. } => self.request(index, method, http, body.as_ref())?,
            Action::Connect { http, auth } => self.connect(index, http, auth)?,
            Action::Emit { event, acked } => {
                self.emit(index, event, *acked)?;
                if !acked {
                    self.complete(index, now_ns);
                }
            }
            Action::Wait { .. } => self.search_inbox(index, step, now_ns)?,
            Action::Think(pause) => {
                let pause_ns = self.shorten(fastrand::u64(pause.clone()));
                self.complete(index, now_ns);
                self.enter(index, Status::Due, Some(now_ns.saturating_add(pause_ns)));
            }
            Action::Meet => {
                self.enter(index, Status::Busy, None);
                self.open_barriers(index, now_ns);
            }
            Action::Repeat => {
                self.users[index].rounds.push(0);
                self.users[index].position += 1;
            }
            Action::Again { first, times } => self.end_round(index, *first, *times),
        }
        if let Some(lane) = step.lane {
            self.count_probe(index, lane, due_ns);
        }
        Ok(())
    }

    fn end_round(&mut self, index: usize, first: usize, times: Option<u32>) {
        let user = &mut self.users[index];
        let next = user.rounds.pop().unwrap_or(0).saturating_add(1);
        if times.or(self.source.is_try.then_some(TRY_ROUNDS)).is_none_or(|times| next < times) {
            user.rounds.push(next);
            user.position = first;
        } else {
            user.position += 1;
        }
    }

    /// Releases the users of this user's group whose `meet` is complete.
    ///
    /// A barrier of the arrival stays open, so that a returning user passes it. One of the activity opens when all active
    /// users are at a barrier. If a returning user is at an earlier one than the others, only that one opens.
    pub(super) fn open_barriers(&mut self, index: usize, now_ns: u64) {
        if !self.journey.steps.iter().any(|step| matches!(step.action, Action::Meet)) {
            return;
        }
        let barrier = |it: usize| matches!(self.pending(it), Some(Action::Meet)).then(|| self.users[it].position);
        let remaining = self.members(index).map(|it| &self.users[it]).filter(|user| user.status != Status::Failed);
        let reached = remaining.map(|user| user.reached).min().unwrap_or(0).min(self.journey.activity);
        // `None`, for a user that is on its way, is less than any position.
        let earliest = self.members(index).filter(|it| self.is_active(*it)).map(barrier).min().flatten();
        let is_open = |it: &usize| barrier(*it).is_some_and(|at| at < reached || Some(at) == earliest);
        for member in self.members(index).filter(is_open).collect::<Vec<_>>() {
            self.complete(member, now_ns);
            self.enter(member, Status::Due, Some(now_ns));
        }
    }

    /// Whether a user is in the middle of its activity.
    fn is_active(&self, index: usize) -> bool {
        self.users[index].has_arrived && matches!(self.users[index].status, Status::Due | Status::Busy)
    }

    fn shorten(&self, pause_ns: u64) -> u64 {
        if self.source.is_try { pause_ns.min(TRY_PAUSE_NS) } else { pause_ns }
    }
}
