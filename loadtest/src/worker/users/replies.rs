//! Handles what the server sends to a user: checks it against the current step, and saves values from it.

use std::rc::Rc;

use serde_json::Value;

use super::Users;
use crate::client::{Response, ServerEvent};
use crate::scenario::journey::{Action, Origin, Step, Variable, at};

impl Users {
    pub(crate) fn handle_connected(&mut self, index: usize, recovered: bool, now_ns: u64) {
        if !recovered {
            self.users[index].session_ns = now_ns;
        }
        if matches!(self.pending(index), Some(Action::Connect { .. })) {
            self.proceed(index, Ok(()), now_ns);
        }
    }

    pub(crate) fn handle_response(&mut self, index: usize, response: Result<Response, String>, now_ns: u64) {
        let Some(&Action::Request { status: expected, .. }) = self.pending(index) else { return };
        let outcome = response.and_then(|Response { status, headers, body }| {
            let body = serde_json::from_slice(&body).unwrap_or_else(|_| Value::from(String::from_utf8_lossy(&body)));
            let outcome = match expected.map_or(status < 400, |expected| status == expected) {
                true => self.accept(index, &body, &headers),
                false => Err(format!("the response has the status {status}")),
            };
            self.trace_received(index, "status", &status.to_string(), || body);
            outcome
        });
        self.proceed(index, outcome, now_ns);
    }

    pub(crate) fn handle_ack(&mut self, index: usize, id: u64, list: &[u8], now_ns: u64) {
        if matches!(self.pending(index), Some(Action::Emit { .. })) && id == self.users[index].ack_id {
            let arguments = serde_json::from_slice(list).unwrap_or_default();
            let outcome = self.accept(index, &arguments, &[]);
            self.trace_received(index, "ack", &id.to_string(), || arguments);
            self.proceed(index, outcome, now_ns);
        }
    }

    /// Ends the user's `wait` with this event, or keeps the event if a later one may need it.
    pub(crate) fn handle_event(&mut self, index: usize, packet: &[u8], now_ns: u64) {
        let (journey, position, seat) = (Rc::clone(&self.journey), self.users[index].position, self.seat(index));
        let ahead = journey.steps[position.min(journey.activity)..].iter();
        let mut waits = ahead.filter(|step| step.seats[seat] && matches!(step.action, Action::Wait { .. })).peekable();
        if waits.peek().is_none() && !self.source.is_try {
            return;
        }
        let Some(event) = ServerEvent::parse(packet) else { return };
        let current = self.pending(index).map(|_| &journey.steps[position]);
        let current = current.filter(|step| self.fits(index, step, &event, true));
        let outcome = current.map(|step| self.accept_event(index, step, &event));
        self.trace_received(index, "event", &event.name, || event.arguments());
        if let Some(outcome) = outcome {
            self.proceed(index, outcome, now_ns);
        } else if waits.any(|step| self.fits(index, step, &event, false)) {
            self.users[index].inbox.push(&event.name, packet, self.planned);
        }
    }

    /// Ends a `wait` at once if its event has already arrived.
    pub(super) fn search_inbox(&mut self, index: usize, step: &Step, now_ns: u64) -> Result<(), String> {
        if let Action::Wait { event, .. } = &step.action {
            // A variable without a value would let every event fit.
            let values = self.values(index);
            event.render(&values)?;
            step.conditions.iter().try_for_each(|(_, expected)| expected.render(&values).map(drop))?;
        }
        let fits = |packet: &[u8]| ServerEvent::parse(packet).is_some_and(|event| self.fits(index, step, &event, true));
        let found = self.users[index].inbox.position(fits);
        let packet = found.and_then(|found| self.users[index].inbox.remove(found));
        if let Some(event) = packet.as_deref().and_then(ServerEvent::parse) {
            self.accept_event(index, step, &event)?;
            self.complete(index, now_ns);
        }
        Ok(())
    }

    /// Whether `step` waits for this event. For a later step, a variable that may still change fits any value.
    fn fits(&self, index: usize, step: &Step, event: &ServerEvent<'_>, is_current: bool) -> bool {
        let Action::Wait { event: name, .. } = &step.action else { return false };
        let known = |variable: Variable, name: &str| {
            let may_change = !is_current && matches!(variable, Variable::Saved | Variable::Round);
            if may_change { None } else { self.values(index)(variable, name) }
        };
        if name.render(&known).is_ok_and(|name| name != event.name) {
            return false;
        }
        let arguments = std::cell::LazyCell::new(|| event.arguments());
        let mut conditions = step.conditions.iter();
        conditions.all(|(path, expected)| expected.render(&known).ok().is_none_or(|it| has(&arguments, path, &it)))
    }

    fn accept_event(&mut self, index: usize, step: &Step, event: &ServerEvent<'_>) -> Result<(), String> {
        if let (Action::Wait { reply: Some(reply), .. }, Some(id)) = (&step.action, event.id) {
            self.acknowledge(index, id, reply)?;
        }
        self.accept(index, &event.arguments(), &[])
    }

    /// Checks a reply against the conditions of the current step, and saves that step's values.
    fn accept(&mut self, index: usize, reply: &Value, headers: &[(String, String)]) -> Result<(), String> {
        let journey = Rc::clone(&self.journey);
        let step = &journey.steps[self.users[index].position];
        for (path, expected) in &step.conditions {
            if !has(reply, path, &expected.render(&self.values(index))?) {
                return Err(format!("the reply does not match at `{path}`"));
            }
        }
        for (name, pick) in &step.saves {
            let user = &mut self.users[index];
            let value = pick.take(|origin| match origin {
                Origin::Path(path) => at(reply, path).cloned(),
                Origin::Header(name) => named(headers, name),
                Origin::Cookie(name) => named(&user.cookies.all(), name),
            })?;
            if !step.shares {
                user.saved.insert(name.clone(), value);
            } else if user.has_arrived || !user.is_returning {
                // A returning user must not move its group to a new room or match.
                self.group_mut(index).shared.insert(name.clone(), value);
            }
        }
        Ok(())
    }

    /// Ends the current step with this outcome.
    fn proceed(&mut self, index: usize, outcome: Result<(), String>, now_ns: u64) {
        match outcome {
            Ok(()) => {
                self.complete(index, now_ns);
                self.advance(index, now_ns, now_ns);
            }
            Err(reason) => self.fail(index, &reason, now_ns),
        }
    }
}

/// Whether `reply` has this value at `path`. A missing value equals null, and 1 equals 1.0.
fn has(reply: &Value, path: &str, expected: &Value) -> bool {
    let found = at(reply, path).unwrap_or(&Value::Null);
    found == expected || ((found.is_f64() || expected.is_f64()) && found.as_f64() == expected.as_f64())
}

fn named(pairs: &[(String, String)], wanted: &str) -> Option<Value> {
    pairs.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.as_str().into())
}
