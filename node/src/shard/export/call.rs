//! Builds the JSON object of a hook call or a webhook event.
//!
//! Invariant: event arguments are copied as the text that the client sent. That text is already validated and is not
//! parsed again.

use std::fmt::Write as _;

use serde_json::value::RawValue;

use crate::{
    formats::envelope::{self, EventName},
    metrics::Label,
    shard::handler::Event,
};

/// A hook call or webhook event whose JSON object is being built.
#[derive(Clone, Debug)]
pub(crate) struct Call<K> {
    pub(crate) kind: K,
    json: String,
}

impl<K: Label> Call<K> {
    /// Starts an object with its `type` and `namespace` fields.
    pub(crate) fn new(kind: K, namespace: &str) -> Self {
        let call = Call { kind, json: format!(r#"{{"type":"{}""#, kind.as_str()) };
        call.text("namespace", namespace)
    }

    /// Adds a string field.
    pub(crate) fn text(self, name: &str, text: &str) -> Self {
        // Serializing a string cannot fail.
        let json = serde_json::to_string(text).unwrap_or_default();
        self.json(name, &json)
    }

    /// Adds a string field if `text` is present.
    pub(crate) fn optional_text(self, name: &str, text: Option<&str>) -> Self {
        match text {
            Some(text) => self.text(name, text),
            None => self,
        }
    }

    /// Adds a field whose value is already JSON.
    pub(crate) fn json(mut self, name: &str, json: &str) -> Self {
        // Reserve spare bytes, so that adding a small field after a large one does not double the buffer.
        self.json.reserve(json.len() + 256);
        // Writing to a string cannot fail.
        let _ = write!(self.json, r#","{name}":{json}"#);
        self
    }

    /// Adds a raw JSON field if `value` is present.
    pub(crate) fn value(self, name: &str, value: Option<&RawValue>) -> Self {
        match value {
            Some(value) => self.json(name, value.get()),
            None => self,
        }
    }

    /// Adds the name and the arguments of an event. A numeric name stays a number.
    pub(crate) fn event(self, event: &Event<'_>) -> Self {
        let name = EventName::new(event.name(), event.has_numeric_name()).to_json();
        self.json("event", &name).json("args", &envelope::to_text(&event.args()))
    }

    /// The current size in bytes.
    pub(crate) fn weight(&self) -> usize {
        self.json.len()
    }

    /// Appends the complete object to `out`.
    pub(crate) fn append_to(&self, out: &mut String) {
        out.push_str(&self.json);
        out.push('}');
    }

    /// Closes the object and returns its text.
    pub(crate) fn finish(self) -> String {
        self.json + "}"
    }
}
