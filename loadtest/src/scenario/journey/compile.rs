//! Turns the written steps into a [`Journey`]. Every error names its line.

use toml::{Spanned, Table, Value};

use super::pick::Pick;
use super::steps::{Action, Audience, Body, Fields, Http, Journey, Lane, Step};
use super::syntax::{File, Kind, Written, nanoseconds};
use super::template::{Json, Scope};

/// How long a step waits for the server, unless it has a `timeout`.
const TIMEOUT: &str = "10s";
/// The headers that frame a request, which the client sets itself.
const OWN_HEADERS: [&str; 4] = ["connection", "content-length", "transfer-encoding", "upgrade"];

/// A mistake in a journey.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub(crate) struct JourneyError {
    line: usize,
    message: String,
}

struct Compiler<'a> {
    text: &'a str,
    scope: Scope,
    journey: Journey,
    is_connected: bool,
    /// The number of `repeat` steps around the current step.
    depth: usize,
}

/// Compiles the journey of the scenario file `text`, for users with these `columns` in groups of `group`.
pub(super) fn journey(text: &str, columns: &[String], group: u32) -> Result<Journey, JourneyError> {
    let mut compiler =
        Compiler { text, scope: Scope::new(columns), journey: Journey::default(), is_connected: false, depth: 0 };
    let File { journey: written } = toml::from_str(text)
        .map_err(|error| compiler.error(error.span().map_or(0, |span| span.start), error.message()))?;
    compiler.add_all(written.get_ref(), &vec![true; group as usize])?;
    if !compiler.is_connected {
        let problem = if written.get_ref().is_empty() { "is empty" } else { "never connects" };
        let message = format!("the journey {problem}; it needs a step such as {{ connect = \"/\" }}");
        return Err(compiler.error(written.span().start, &message));
    }
    Ok(Journey { activity: activity(&compiler.journey), ..compiler.journey })
}

/// The activity begins with the first `repeat` or probe after `connect`. It also takes the pauses just before that, and
/// the steps in which some seats wait for what the others are about to send.
fn activity(Journey { steps, connect, .. }: &Journey) -> usize {
    let first = (*connect..steps.len()).find(|at| steps[*at].action.is_loop() || steps[*at].lane.is_some());
    let first = first.unwrap_or(steps.len());
    let leads_in = |step: &&Step| {
        matches!(step.action, Action::Think(_))
            || (matches!(step.action, Action::Wait { .. }) && step.seats.contains(&false))
    };
    first - steps[..first].iter().rev().take_while(leads_in).count()
}

impl Compiler<'_> {
    fn add_all(&mut self, steps: &[Spanned<Written>], seats: &[bool]) -> Result<(), JourneyError> {
        for written in steps {
            let (offset, written) = (written.span().start, written.get_ref());
            let step = self.step(written, offset, seats).map_err(|message| self.error(offset, &message))?;
            let position = self.journey.steps.len();
            self.journey.steps.push(step.clone());
            self.journey.secrets.extend(written.secrets());
            if step.action.is_loop() {
                self.depth += 1;
                self.add_all(written.steps(), &step.seats)?;
                self.depth -= 1;
                self.end_repeat(written, position).map_err(|message| self.error(offset, &message))?;
            }
        }
        Ok(())
    }

    /// Adds the end of the `repeat` at `start`. A seat that takes none of its steps skips it.
    fn end_repeat(&mut self, written: &Written, start: usize) -> Result<(), String> {
        let (times, steps) = (written.times()?, &mut self.journey.steps);
        if written.steps().is_empty() {
            return Err("`repeat` needs a list of `steps`".to_owned());
        }
        if times.is_none() && !self.is_connected {
            return Err("a `repeat` before `connect` needs a number of rounds".to_owned());
        }
        for seat in 0..steps[start].seats.len() {
            let own = || steps[start + 1..].iter().filter(|step| step.seats[seat]).map(|step| &step.action);
            let takes_part = own().next().is_some();
            let pauses = own().any(|it| it.series().is_some() || matches!(it, Action::Think(_) | Action::Meet));
            if times.is_none() && takes_part && !pauses {
                return Err(format!("seat {seat} would repeat without any pause; add a `think`, a `wait` or an `ack`"));
            }
            steps[start].seats[seat] = takes_part;
        }
        steps.push(Step { action: Action::Again { first: start + 1, times }, ..steps[start].clone() });
        Ok(())
    }

    fn step(&mut self, written: &Written, offset: usize, outer: &[bool]) -> Result<Step, String> {
        let (key, kind) = written.kind()?;
        let action = self.action(written, key, kind)?;
        let lane = self.lane(written, kind, outer.len())?;
        let mut conditions = Vec::new();
        self.add_conditions("", &written.or_default("match")?, &mut conditions)?;
        // In a condition, `{probe}` is the user's latest probe, and sends none.
        self.scope.take_probe();
        let (saves, shares) = (self.saves(written)?, written.or_default("share")?);
        if shares && saves.is_empty() {
            return Err("`share` needs a value that this step saves".to_owned());
        }
        match kind {
            Kind::Connect if self.is_connected || self.depth > 0 => {
                return Err("a journey has one `connect`, outside every `repeat`".to_owned());
            }
            Kind::Connect => (self.is_connected, self.journey.connect) = (true, self.journey.steps.len()),
            Kind::Emit | Kind::Wait if !self.is_connected => return Err(format!("`{key}` must follow `connect`")),
            Kind::Meet if outer.contains(&false) => return Err("all seats must take a `meet`".to_owned()),
            Kind::Request(_) | Kind::Emit | Kind::Wait | Kind::Think | Kind::Meet | Kind::Repeat => {}
        }
        Ok(Step {
            line: self.line(offset),
            label: written.label(key)?,
            action,
            seats: written.seats(outer)?,
            timeout_ns: nanoseconds(written.read::<String>("timeout")?.as_deref().unwrap_or(TIMEOUT))?,
            conditions,
            saves,
            shares,
            lane,
        })
    }

    fn action(&mut self, written: &Written, key: &str, kind: Kind) -> Result<Action, String> {
        Ok(match kind {
            Kind::Request(method) => {
                let (http, body) = (self.http(written, key)?, self.body(written)?);
                Action::Request { method, http, body, status: written.read("status")? }
            }
            Kind::Connect => {
                let auth = self.scope.json(&Value::Table(written.or_default("auth")?))?;
                Action::Connect { http: self.http(written, key)?, auth }
            }
            Kind::Emit => {
                let event = match written.value(key) {
                    Some(name @ Value::String(_)) => Value::Array(vec![name.clone()]),
                    Some(list) if list.get(0).is_some_and(Value::is_str) => list.clone(),
                    _ => return Err("`emit` is a list of the event's name and its arguments".to_owned()),
                };
                let ack = written.value("ack").filter(|ack| ack.as_bool() != Some(false));
                Action::Emit { event: self.scope.arguments(&event)?, acked: ack.or(written.value("match")).is_some() }
            }
            Kind::Wait => {
                let reply = written.read("reply")?.map(|list| self.scope.arguments(&Value::Array(list))).transpose()?;
                Action::Wait { event: self.scope.text(&written.or_default::<String>(key)?)?, reply }
            }
            Kind::Think => Action::Think(written.pause()?),
            Kind::Meet => written.read::<String>(key).map(|_| Action::Meet)?,
            Kind::Repeat => Action::Repeat,
        })
    }

    fn http(&mut self, written: &Written, key: &str) -> Result<Http, String> {
        let path: String = written.or_default(key)?;
        if !path.starts_with('/') {
            return Err(format!("`{key}` must begin with /, because --target names the server"));
        }
        let headers = self.fields(written, "headers")?;
        for (name, _) in &headers {
            if !hyper::header::HeaderName::try_from(name).is_ok_and(|name| !OWN_HEADERS.contains(&name.as_str())) {
                return Err(format!("a step cannot set the header `{name}`"));
            }
        }
        Ok(Http { path: self.scope.text(&path)?, query: self.fields(written, "query")?, headers })
    }

    fn body(&mut self, written: &Written) -> Result<Option<Body>, String> {
        Ok(match (written.value("form"), written.value("json"), written.read::<String>("body")?) {
            (None, None, None) => None,
            (Some(_), None, None) => Some(Body::Form(self.fields(written, "form")?)),
            (None, Some(json), None) => Some(Body::Json(self.scope.json(json)?)),
            (None, None, Some(text)) => Some(Body::Text(self.scope.text(&text)?)),
            _ => return Err("a request has only one of `form`, `json` and `body`".to_owned()),
        })
    }

    /// The entries of a table. A list repeats its name.
    fn fields(&mut self, written: &Written, key: &str) -> Result<Fields, String> {
        let mut fields = Vec::new();
        for (name, value) in written.or_default::<Table>(key)? {
            for item in value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice) {
                if item.is_table() || item.is_array() {
                    return Err(format!("`{name}` in `{key}` must be text or a number"));
                }
                let text = item.as_str().map_or_else(|| item.to_string(), str::to_owned);
                fields.push((name.clone(), self.scope.text(&text)?));
            }
        }
        Ok(fields)
    }

    /// The lane of the probe in the action that was just parsed, if it has one.
    fn lane(&mut self, written: &Written, kind: Kind, group: usize) -> Result<Option<usize>, String> {
        if !self.scope.take_probe() {
            let stray = ["to", "received"].into_iter().find(|key| written.value(key).is_some());
            return stray.map_or(Ok(None), |key| Err(format!("`{key}` needs a `{{probe}}` in the same step")));
        }
        if !self.is_connected || kind == Kind::Wait {
            return Err("only an `emit` or a request after `connect` can send `{probe}`".to_owned());
        }
        let lane = Lane { audience: written.or_default("to")?, event: written.read("received")? };
        if group == 1 && lane.audience == Audience::Others {
            return Err("`to = \"others\"` needs a `group` of at least 2".to_owned());
        }
        let lanes = &mut self.journey.lanes;
        if !lanes.contains(&lane) {
            lanes.push(lane.clone());
        }
        Ok(lanes.iter().position(|known| *known == lane))
    }

    /// Flattens nested tables into paths, so that a condition ignores the keys that it does not name.
    fn add_conditions(&mut self, prefix: &str, table: &Table, out: &mut Vec<(String, Json)>) -> Result<(), String> {
        for (key, value) in table {
            match value.as_table().filter(|inner| !inner.is_empty()) {
                Some(inner) => self.add_conditions(&format!("{prefix}{key}."), inner, out)?,
                None => out.push((format!("{prefix}{key}"), self.scope.json(value)?)),
            }
        }
        Ok(())
    }

    fn saves(&mut self, written: &Written) -> Result<Vec<(String, Pick)>, String> {
        let key = if written.value("ack").is_some_and(|ack| !ack.is_bool()) { "ack" } else { "save" };
        let saves: Table = written.or_default(key)?;
        saves.iter().map(|(name, pick)| Ok((self.scope.define(name)?, Pick::parse(pick)?))).collect()
    }

    /// The error for the step at `offset`. An unknown variable may be on a later line of that step.
    fn error(&self, offset: usize, message: &str) -> JourneyError {
        let within = self.scope.unknown().and_then(|variable| self.text.get(offset..)?.find(variable));
        JourneyError { line: self.line(offset + within.unwrap_or(0)), message: message.to_owned() }
    }

    fn line(&self, offset: usize) -> usize {
        1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }
}
