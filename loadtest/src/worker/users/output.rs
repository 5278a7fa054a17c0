//! Records how each step ends, for the report and for the lines of `loadtest try`.
//!
//! Text from the server passes through [`Users::redact`] before it leaves the worker.

use serde_json::Value;

use super::{Effect, Status, Users, redact};
use crate::scenario::journey::Action;
use crate::util::format::{milliseconds, printable};
use crate::worker::ramp::count_reason;

impl Users {
    /// Records that the current step has succeeded, and moves to the next without beginning it.
    pub(super) fn complete(&mut self, index: usize, now_ns: u64) {
        let user = &self.users[index];
        let (step, elapsed_ns) = (&self.journey.steps[user.position], now_ns.saturating_sub(user.since_ns));
        let is_timed = step.action.series().is_some() || matches!(step.action, Action::Meet);
        let result = self.result.steps.entry(user.position).or_default();
        result.done += 1;
        if is_timed {
            result.latency.record_ns(elapsed_ns);
        }
        if self.source.is_try {
            let time =
                if is_timed { format!(" in {} ms", milliseconds(elapsed_ns as f64 / 1e6)) } else { String::new() };
            self.trace(index, &format!("line {}, {}: ok{time}", step.line, step.label));
        }
        self.enter(index, Status::Due, None);
        self.users[index].position += 1;
    }

    /// Ends the arrival of a user whose connection was refused or closed.
    pub(crate) fn give_up(&mut self, index: usize, reason: &str, now_ns: u64) {
        if self.users[index].status == Status::Failed {
            return;
        }
        if self.pending(index).is_none() {
            self.users[index].position = self.journey.connect;
        }
        self.users[index].has_arrived = false;
        self.fail(index, reason, now_ns);
    }

    /// Records that the current step has failed, which ends the user's arrival or activity.
    pub(super) fn fail(&mut self, index: usize, reason: &str, now_ns: u64) {
        let (position, reason) = (self.users[index].position, printable(reason));
        count_reason(&mut self.result.steps.entry(position).or_default().failures, &reason);
        let step = &self.journey.steps[position];
        let place = format!("line {}, {}", step.line, step.label);
        if self.source.is_try {
            self.trace(index, &format!("{place}: FAILED: {reason}"));
        } else {
            self.effects.push_back((index, Effect::Warn(format!("{place}: {reason}"))));
        }
        if self.users[index].has_arrived {
            self.enter(index, Status::Idle, None);
        } else {
            self.enter(index, Status::Failed, None);
            self.effects.push_back((index, Effect::GaveUp(format!("{place}: {reason}"))));
        }
        self.open_barriers(index, now_ns);
    }

    /// Shortens a text of the server, and replaces each of the user's values in it with the variable's name.
    pub(crate) fn redact(&self, index: usize, text: &str) -> String {
        let (user, table) = (&self.users[index], &self.source.table);
        let cookies = user.cookies.all();
        let columns = table.columns().iter().zip(table.row(user.number));
        let mut secrets: Vec<(&str, &str)> = columns.map(|(name, value)| (name.as_str(), value.as_str())).collect();
        for (name, value) in user.saved.iter().chain(&self.group(index).shared) {
            secrets.extend(redact::strings(value).into_iter().map(|text| (name.as_str(), text)));
        }
        secrets.extend(cookies.iter().map(|(_, value)| ("cookie", value.as_str())));
        secrets.extend(self.journey.secrets.iter().map(|value| ("secret", value.as_str())));
        redact::excerpt(text, &secrets)
    }

    /// Prints a response, an ack or an event in `loadtest try`.
    pub(super) fn trace_received(&mut self, index: usize, kind: &str, name: &str, content: impl FnOnce() -> Value) {
        if self.source.is_try {
            let mut content = content();
            redact::mask_keys(&mut content);
            self.trace(index, &format!("  received {kind} {}", self.redact(index, &format!("{name} {content}"))));
        }
    }

    fn trace(&mut self, index: usize, text: &str) {
        let text = printable(text);
        self.effects.push_back((index, Effect::Trace(format!("user {:<3}{text}", self.users[index].number))));
    }
}
