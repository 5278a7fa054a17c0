//! Builds a user's requests, handshake and events from the steps and its variables.

use serde_json::Value;

use super::{Effect, Inbox, Users};
use crate::client::{Extras, Request, encode_form, encode_value, prefix};
use crate::scenario::journey::{Body, Fields, Http, Json, Lookup, Variable};

/// The types of an event without and with attachments.
const EVENT: (&str, &str) = ("42", "45");
/// The types of an ack without and with attachments.
const ACK: (&str, &str) = ("43", "46");

impl Users {
    /// The values of a user's variables.
    pub(super) fn values(&self, index: usize) -> impl Fn(Variable, &str) -> Option<Value> {
        let user = &self.users[index];
        move |variable, name| {
            Some(match variable {
                Variable::User => user.number.into(),
                Variable::Group => (user.number / self.source.group).into(),
                Variable::Seat => self.seat(index).into(),
                Variable::Round => user.rounds.last().copied().unwrap_or(0).into(),
                Variable::Probe => user.latest_probe?.text(self.payload).into(),
                Variable::Uuid => uuid().into(),
                Variable::Null => Value::Null,
                Variable::Column(column) => self.source.table.row(user.number).get(column)?.as_str().into(),
                Variable::Saved => user.saved.get(name).or(self.group(index).shared.get(name))?.clone(),
            })
        }
    }

    pub(super) fn request(
        &mut self,
        index: usize,
        method: &'static str,
        http: &Http,
        body: Option<&Body>,
    ) -> Result<(), String> {
        let target = http.path.render_escaped(&self.values(index), encode_value)?;
        let body = body.map(|body| render_body(body, &self.values(index))).transpose()?;
        let extras = self.extras(index, http)?;
        self.effects.push_back((index, Effect::Request(Request { method, target, extras, body })));
        Ok(())
    }

    pub(super) fn connect(&mut self, index: usize, http: &Http, auth: &Json) -> Result<(), String> {
        let namespace = http.path.render(&self.values(index))?;
        if namespace.contains(|letter: char| matches!(letter, ',' | '?') || letter.is_control()) {
            return Err("a namespace cannot contain a comma, a question mark or a control character".to_owned());
        }
        let auth = auth.render(&self.values(index))?.to_string();
        let extras = self.extras(index, http)?;
        let user = &mut self.users[index];
        (user.prefix, user.inbox, user.partial_event) = (prefix(&namespace), Inbox::default(), None);
        self.effects.push_back((index, Effect::Connect { namespace, auth, extras }));
        Ok(())
    }

    pub(super) fn emit(&mut self, index: usize, event: &Json, acked: bool) -> Result<(), String> {
        let user = &mut self.users[index];
        user.ack_id += u64::from(acked);
        let id = if acked { user.ack_id.to_string() } else { String::new() };
        self.send(index, EVENT, &id, event)
    }

    /// Replies to the server's event with the ack id `id`.
    pub(super) fn acknowledge(&mut self, index: usize, id: u64, reply: &Json) -> Result<(), String> {
        self.send(index, ACK, &id.to_string(), reply)
    }

    fn send(&mut self, index: usize, (plain, binary): (&str, &str), id: &str, list: &Json) -> Result<(), String> {
        let mut attachments = Vec::new();
        let list = list.render_packet(&self.values(index), &mut attachments)?;
        let kind = if attachments.is_empty() { plain.to_owned() } else { format!("{binary}{}-", attachments.len()) };
        let packet = format!("{kind}{}{id}{list}", self.users[index].prefix);
        self.effects.push_back((index, Effect::Send { packet, attachments }));
        Ok(())
    }

    fn extras(&self, index: usize, http: &Http) -> Result<Extras, String> {
        let values = self.values(index);
        let (query, headers) = (render_fields(&http.query, &values)?, render_fields(&http.headers, &values)?);
        Extras::new(&query, headers, self.users[index].cookies.clone())
    }
}

fn render_fields(fields: &Fields, values: Lookup<'_>) -> Result<Vec<(String, String)>, String> {
    fields.iter().map(|(name, text)| Ok((name.clone(), text.render(values)?))).collect()
}

/// The content type and the text of a body.
fn render_body(body: &Body, values: Lookup<'_>) -> Result<(&'static str, String), String> {
    Ok(match body {
        Body::Form(fields) => ("application/x-www-form-urlencoded", encode_form(&render_fields(fields, values)?)),
        Body::Json(json) => ("application/json", json.render(values)?.to_string()),
        Body::Text(text) => ("text/plain;charset=UTF-8", text.render(values)?),
    })
}

/// A random UUID of version 4.
fn uuid() -> String {
    let (first, second, last) = (fastrand::u32(..), fastrand::u16(..), fastrand::u64(..1 << 48));
    let (version, variant) = (fastrand::u16(0x4000..0x5000), fastrand::u16(0x8000..0xc000));
    format!("{first:08x}-{second:04x}-{version:04x}-{variant:04x}-{last:012x}")
}
