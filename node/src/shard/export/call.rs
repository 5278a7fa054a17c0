//! What the application is asked or told, as it reads it (`interface.md` 2).
//!
//! Invariant: arguments stay the text that the client sent; it has been checked, and is never parsed again.

use std::fmt::Write as _;

use serde_json::value::RawValue;

use crate::{
    metrics::Label,
    shard::handler::Event,
    util::envelope::{self, EventName},
};

/// One question or event: a JSON object that is being written.
#[derive(Clone, Debug)]
pub(crate) struct Call<K> {
    pub(crate) kind: K,
    json: String,
}

impl<K: Label> Call<K> {
    /// Of this type, about something in a namespace.
    pub(crate) fn new(kind: K, namespace: &str) -> Self {
        let call = Call { kind, json: format!(r#"{{"type":"{}""#, kind.as_str()) };
        call.text("namespace", namespace)
    }

    /// With a text.
    pub(crate) fn text(self, name: &str, text: &str) -> Self {
        // A string always serialises.
        let json = serde_json::to_string(text).unwrap_or_default();
        self.json(name, &json)
    }

    /// With a text, if there is one.
    pub(crate) fn maybe(self, name: &str, text: Option<&str>) -> Self {
        match text {
            Some(text) => self.text(name, text),
            None => self,
        }
    }

    /// With what is JSON already.
    pub(crate) fn json(mut self, name: &str, json: &str) -> Self {
        // The spare bytes keep later fields from doubling the buffer of a large call.
        self.json.reserve(json.len() + 256);
        // Writing to a string cannot fail.
        let _ = write!(self.json, r#","{name}":{json}"#);
        self
    }

    /// With a value that was kept, if there is one.
    pub(crate) fn value(self, name: &str, value: Option<&RawValue>) -> Self {
        match value {
            Some(value) => self.json(name, value.get()),
            None => self,
        }
    }

    /// With the name and the arguments of an event. A numeric name stays a number.
    pub(crate) fn event(self, event: &Event<'_>) -> Self {
        let name = EventName::new(event.name(), event.has_numeric_name()).to_json();
        self.json("event", &name).json("args", &envelope::to_text(&event.args()))
    }

    /// Bytes so far.
    pub(crate) fn weight(&self) -> usize {
        self.json.len()
    }

    /// Appends the whole object to `out`.
    pub(crate) fn append_to(&self, out: &mut String) {
        out.push_str(&self.json);
        out.push('}');
    }

    /// The whole object.
    pub(crate) fn finish(self) -> String {
        self.json + "}"
    }
}
