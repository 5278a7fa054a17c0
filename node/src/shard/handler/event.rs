//! A client's event as the handler receives it, and the ack for replying to it.
//!
//! Invariants:
//! - Arguments remain the received JSON text, and attachments are shared rather than copied.
//! - An ack names its own socket, so the reply reaches that socket even if it is sent through another.

use std::{borrow::Cow, marker::PhantomData};

use crate::formats::envelope;
use bytes::Bytes;
use bytestring::ByteString;
use protocol::socketio::Args;
use serde::{Deserialize, de::DeserializeSeed};
use serde_json::value::RawValue;

/// An event received from a client: its name and arguments.
#[derive(Debug)]
pub struct Event<'a> {
    name: Cow<'a, str>,
    all: &'a Args,
}

impl<'a> Event<'a> {
    pub(crate) fn new(name: Cow<'a, str>, all: &'a Args) -> Event<'a> {
        Event { name, all }
    }

    /// The event's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the client sent the name as a number; [`Event::name`] is then the text of that number.
    pub fn has_numeric_name(&self) -> bool {
        let first = self.all.json.trim_ascii_start().strip_prefix('[').unwrap_or_default();
        first.trim_ascii_start().starts_with(|c: char| c == '-' || c.is_ascii_digit())
    }

    /// The arguments without the name: a JSON array, and the attachments that its placeholders refer to (not copied).
    pub fn args(&self) -> Args {
        envelope::without_name(self.all)
    }

    /// Deserializes the first argument.
    ///
    /// # Errors
    /// The argument is missing or has another type. The error's text is suitable for the client.
    pub fn first<T: Deserialize<'a>>(&self) -> Result<T, ReadError> {
        self.first_with(PhantomData)
    }

    /// As [`Event::first`], with a deserializer that has state.
    pub(crate) fn first_with<S: DeserializeSeed<'a>>(&self, seed: S) -> Result<S::Value, ReadError> {
        let rest = self.all.behind_name().ok_or(ReadError::Missing)?;
        seed.deserialize(&mut serde_json::Deserializer::from_str(rest)).map_err(ReadError::Json)
    }

    /// The binary attachments that the event's placeholders refer to.
    pub fn attachments(&self) -> &[Bytes] {
        &self.all.attachments
    }

    /// Returns an array nested inside this event as arguments of its own, without copying.
    ///
    /// Returns `None` if `array` is not an array, or is not borrowed from this event.
    pub fn args_in(&self, array: &RawValue) -> Option<Args> {
        let (whole, part) = (self.all.json.as_bytes().as_ptr_range(), array.get().as_bytes().as_ptr_range());
        let inside = whole.start <= part.start && part.end <= whole.end;
        (inside && array.get().starts_with('['))
            .then(|| Args { json: self.all.json.slice_ref(array.get()), attachments: self.all.attachments.clone() })
    }

    /// Returns an owned copy for deferred handling. The text and attachments are shared.
    pub(crate) fn to_owned_event(&self) -> OwnedEvent {
        OwnedEvent { name: self.name.clone().into_owned(), all: self.all.clone() }
    }
}

/// An owned event, which can outlive the handler call that received it.
#[derive(Debug)]
pub(crate) struct OwnedEvent {
    name: String,
    all: Args,
}

impl OwnedEvent {
    pub(crate) fn as_event(&self) -> Event<'_> {
        Event { name: Cow::Borrowed(&self.name), all: &self.all }
    }
}

/// Why an argument could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// There is no argument.
    #[error("the event needs one object as its argument")]
    Missing,
    /// The argument does not have the expected type.
    #[error("{0}")]
    Json(serde_json::Error),
}

/// A publish that a client requested and that has not been authorized yet.
#[derive(Clone, Copy, Debug)]
pub struct Publish<'a> {
    /// The target room, or `None` for the whole namespace.
    pub room: Option<&'a str>,
    /// The name of the event that members would receive.
    pub event: &'a str,
    /// The event's arguments.
    pub args: &'a Args,
    /// Whether the event is volatile: not stored and not ordered.
    pub volatile: bool,
}

/// The handle for acknowledging one event, once, from any thread ([`Node::call`](super::Node::call)). Dropping it
/// leaves the client waiting. If the socket has disconnected, the reply is discarded.
#[derive(Debug)]
pub struct Ack {
    pub(crate) id: u64,
    pub(crate) of: ByteString,
}

impl Ack {
    pub(crate) fn new(id: u64, of: ByteString) -> Ack {
        Ack { id, of }
    }

    /// The id of the socket that waits for the reply.
    pub fn socket(&self) -> &str {
        &self.of
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_argument_is_found_after_any_kind_of_name() {
        let first = |json: &'static str| Event::new("e".into(), &Args::text(json)).first::<u32>();
        for json in [r#"["e",7]"#, r#"[ "a,\",1" , 7 , {} ]"#, "[-1.5,7,8]"] {
            assert_eq!(first(json).unwrap(), 7, "{json}");
        }
        assert!(matches!(first(r#"["e,7" ]"#), Err(ReadError::Missing)));
        assert!(matches!(first(r#"["e","7"]"#), Err(ReadError::Json(_))));
    }
}
