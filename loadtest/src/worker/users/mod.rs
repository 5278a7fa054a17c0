//! The users of one worker on their journey. This is a state machine without I/O: it takes replies and the time, and
//! returns [`Effect`]s.
//!
//! - A user has the index of its peer. A group lives in one worker, so its barriers and shared values need no
//!   message between processes.
//! - No step is retried. A user that fails in its arrival leaves. One that fails in its activity stays connected, so
//!   that it still receives probes.

mod flow;
mod inbox;
mod output;
mod probes;
mod ranks;
mod redact;
mod replies;
mod sending;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use serde_json::Value;

use self::inbox::Inbox;
use self::ranks::Ranks;
use super::marker::Marker;
use super::messages::{JourneyResult, PublisherTotals};
use crate::client::{Cookies, Extras, Request};
use crate::scenario::journey::{Action, Journey, JourneyError, Source};
use crate::util::stats::Latency;

/// What the worker must do for a user.
#[derive(Debug)]
pub(super) enum Effect {
    Request(Request),
    /// Close the connection of the user's request.
    EndRequest,
    Connect {
        namespace: String,
        auth: String,
        extras: Extras,
    },
    /// End the connection attempt, which has taken too long.
    ConnectTimedOut,
    Send {
        packet: String,
        attachments: Vec<Vec<u8>>,
    },
    /// The user's arrival pauses, or may depend on users that have not started yet.
    Paused,
    /// The user has completed its arrival.
    Arrived,
    /// The user's arrival has failed for this reason.
    GaveUp(String),
    Warn(String),
    /// Print a line of `loadtest try`.
    Trace(String),
}

/// All users of a worker.
pub(super) struct Users {
    source: Source,
    journey: Rc<Journey>,
    /// The size to which a probe is padded.
    payload: usize,
    users: Vec<User>,
    groups: Vec<Group>,
    /// The number of users that the plan requires now.
    planned: usize,
    /// The same across all workers.
    planned_in_all: u32,
    /// The time and the user of each pending pause or timeout.
    timers: BTreeSet<(u64, usize)>,
    effects: VecDeque<(usize, Effect)>,
    ranks: Ranks,
    /// Earlier probes belong to another measurement.
    begun_ns: u64,
    /// The probes for all users that any worker has sent, by rank. They are known when the hold has ended.
    expected: BTreeMap<usize, PublisherTotals>,
    /// When the current hold ends. No step of the activity starts after that.
    end_ns: u64,
    /// The probes of the current measurement.
    sent: u64,
    slip: Latency,
    result: JourneyResult,
}

#[derive(Debug, Default)]
struct User {
    /// The user's number across all workers.
    number: u32,
    status: Status,
    /// The current step, or the next one if the user is not [`Status::Busy`].
    position: usize,
    /// The position after the furthest step that the user has begun, on any connection.
    reached: usize,
    has_arrived: bool,
    /// Whether the user repeats its arrival, after a lost connection or as a replacement.
    is_returning: bool,
    /// The current round of each `repeat` around the position.
    rounds: Vec<u32>,
    /// When the current step began.
    since_ns: u64,
    timer_ns: Option<u64>,
    /// When the session began. Earlier probes reach the user only as history.
    session_ns: u64,
    /// The namespace, as packets contain it.
    prefix: String,
    ack_id: u64,
    cookies: Cookies,
    saved: BTreeMap<String, Value>,
    inbox: Inbox,
    /// The probes that the user has sent in each lane.
    sent: Vec<PublisherTotals>,
    latest_probe: Option<Marker>,
    /// The lane of `latest_probe`.
    latest_lane: usize,
    /// A binary event with the attachments that have arrived, and the number of those that have not.
    partial_event: Option<(Vec<u8>, usize)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Status {
    /// The user has not started, or has left by plan.
    #[default]
    Absent,
    /// The user continues when its timer fires.
    Due,
    /// The user waits for the server or for its group.
    Busy,
    /// The user is connected, and has no step to take until the next hold.
    Idle,
    /// The user waits to reconnect.
    Offline,
    /// The user's arrival has failed.
    Failed,
}

#[derive(Debug, Default)]
struct Group {
    shared: BTreeMap<String, Value>,
    /// Whether the end of the hold has stopped a user, so that others may wait in vain for its events.
    is_interrupted: bool,
}

impl Users {
    pub(super) fn new(source: Source, payload: usize) -> Result<Users, JourneyError> {
        Ok(Users {
            journey: Rc::new(source.compile()?),
            source,
            payload,
            users: Vec::new(),
            groups: Vec::new(),
            planned: 0,
            timers: BTreeSet::new(),
            effects: VecDeque::new(),
            planned_in_all: 0,
            ranks: Ranks::default(),
            begun_ns: 0,
            expected: BTreeMap::new(),
            end_ns: 0,
            sent: 0,
            slip: Latency::default(),
            result: JourneyResult::default(),
        })
    }

    /// Adds the user with this number across all workers.
    pub(super) fn add(&mut self, number: u32) {
        self.users.push(User { number, ..User::default() });
        self.groups.resize_with(self.users.len().div_ceil(self.size()), Group::default);
    }

    /// Sets the number of users at the end of the ramp. A barrier waits for no others.
    pub(super) fn plan(&mut self, own: usize, in_all: u32) {
        (self.planned, self.planned_in_all) = (own, in_all);
    }

    /// Starts a user's journey from its first step, without cookies or saved values.
    pub(super) fn start(&mut self, index: usize, now_ns: u64) {
        let is_returning = self.users[index].status != Status::Absent;
        self.enter(index, Status::Absent, None);
        let User { number, reached, sent, .. } = std::mem::take(&mut self.users[index]);
        self.users[index] = User { number, reached, sent, is_returning, ..User::default() };
        self.advance(index, now_ns, now_ns);
    }

    /// Repeats the journey from `connect`, if the user is still waiting for that.
    pub(super) fn reconnect(&mut self, index: usize, now_ns: u64) {
        if self.users[index].status == Status::Offline {
            self.advance(index, now_ns, now_ns);
        }
    }

    /// Removes a user by plan. Users leave from the end, so seat 0 is the last of its group.
    pub(super) fn leave(&mut self, index: usize) {
        self.enter(index, Status::Absent, None);
        self.users[index] = User { number: self.users[index].number, ..User::default() };
        if self.seat(index) == 0 {
            *self.group_mut(index) = Group::default();
        }
    }

    /// Abandons a user's current step, because its connection has ended.
    pub(super) fn handle_lost(&mut self, index: usize, now_ns: u64) {
        self.enter(index, Status::Offline, None);
        let user = &mut self.users[index];
        (user.position, user.has_arrived, user.is_returning) = (self.journey.connect, false, true);
        user.rounds.clear();
        self.open_barriers(index, now_ns);
    }

    /// When there is next something to do.
    pub(super) fn next_due(&self) -> u64 {
        if self.effects.is_empty() { self.timers.first().map_or(u64::MAX, |(due_ns, _)| *due_ns) } else { 0 }
    }

    pub(super) fn poll_effect(&mut self) -> Option<(usize, Effect)> {
        self.effects.pop_front()
    }

    /// Takes the delays with which users continued after their pauses.
    pub(super) fn take_slip(&mut self) -> Latency {
        std::mem::take(&mut self.slip)
    }

    /// Takes the times and failures of the steps since the previous call.
    pub(super) fn take_result(&mut self) -> JourneyResult {
        std::mem::take(&mut self.result)
    }

    /// Changes a user's status, and replaces its timer.
    fn enter(&mut self, index: usize, status: Status, timer_ns: Option<u64>) {
        if matches!(self.pending(index), Some(Action::Request { .. })) {
            self.effects.push_back((index, Effect::EndRequest));
        }
        let user = &mut self.users[index];
        user.status = status;
        if let Some(old_ns) = std::mem::replace(&mut user.timer_ns, timer_ns) {
            self.timers.remove(&(old_ns, index));
        }
        self.timers.extend(timer_ns.map(|due_ns| (due_ns, index)));
    }

    /// The action for whose end a user waits.
    fn pending(&self, index: usize) -> Option<&Action> {
        let user = &self.users[index];
        (user.status == Status::Busy).then(|| &self.journey.steps[user.position].action)
    }

    fn size(&self) -> usize {
        self.source.group as usize
    }

    fn seat(&self, index: usize) -> usize {
        index % self.size()
    }

    fn group(&self, index: usize) -> &Group {
        &self.groups[index / self.size()]
    }

    fn group_mut(&mut self, index: usize) -> &mut Group {
        let group = index / self.size();
        &mut self.groups[group]
    }

    /// The planned users in the group of this user.
    fn members(&self, index: usize) -> Range<usize> {
        let first = index - self.seat(index);
        first..(first + self.size()).min(self.planned)
    }
}
