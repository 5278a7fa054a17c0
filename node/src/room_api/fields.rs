//! Reads the object that a built-in event takes, field by field, so that an error names its field.
//!
//! Clients may add fields of their own. An unknown field is refused only if it looks like a mistake for a known field
//! that is absent, because ignoring it would change the meaning: `rooms` for `room` would publish to the whole
//! namespace.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::shard::handler::{Event, Refused};

/// An unknown field name longer than this is not checked for being a misspelling of a known one.
const NAME_BYTES_MAX: usize = 32;

/// A known field of a built-in event.
pub(super) struct Field {
    name: &'static str,
    /// Other names that are used for the field by mistake, in lower case and without separators.
    synonyms: &'static [&'static str],
    /// Whether an unknown field with this JSON value could be a mistake for this field.
    fits: fn(&str) -> bool,
}

impl Field {
    /// A field for which a misspelling or a synonym is refused, whatever its value.
    pub(super) const fn guarded(name: &'static str, synonyms: &'static [&'static str]) -> Field {
        Field { name, synonyms, fits: |value| value != "null" }
    }

    /// A boolean field that is off by default. A similar name is refused only if its value is `true`, so that a
    /// client's own `position: {x, y}` is not mistaken for `positions`.
    pub(super) const fn flag(name: &'static str, synonyms: &'static [&'static str]) -> Field {
        Field { name, synonyms, fits: |value| value == "true" }
    }

    /// A field with a few possible values. A similar name is refused only with a JSON value that `fits`.
    pub(super) const fn choice(name: &'static str, fits: fn(&str) -> bool) -> Field {
        Field { name, synonyms: &[], fits }
    }

    /// A field whose name is too short or too common to recognize a misspelling.
    pub(super) const fn plain(name: &'static str) -> Field {
        Field { name, synonyms: &[], fits: |_| false }
    }

    /// Whether `unknown` was probably meant to be this field.
    fn is_meant_by(&self, unknown: &str, value: &RawValue) -> bool {
        if unknown.len() > NAME_BYTES_MAX || !(self.fits)(value.get()) {
            return false;
        }
        let word: String =
            unknown.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
        let edits_max = if self.name.len() > 6 { 2 } else { 1 };
        self.synonyms.contains(&&*word) || strsim::osa_distance(&word, self.name) <= edits_max
    }
}

/// The known fields of one object, still as JSON text.
pub(super) struct Fields<'a, const N: usize> {
    known: &'static [Field; N],
    values: [Option<&'a RawValue>; N],
    /// For each known field, the first unknown name that may be meant for it.
    lookalikes: [Option<Cow<'a, str>>; N],
}

impl<'a, const N: usize> Fields<'a, N> {
    /// Reads the first argument of an event in one pass.
    pub(super) fn read(event: &Event<'a>, known: &'static [Field; N]) -> Result<Self, Refused> {
        let empty = Fields { known, values: [None; N], lookalikes: [const { None }; N] };
        event.first_with(empty).map_err(|error| Refused::bad_request(error.to_string()))
    }

    /// The text of a field, including `null`; `None` if it is absent.
    ///
    /// # Errors
    /// The field is absent, and an unknown field was probably meant for it.
    pub(super) fn raw(&self, name: &str) -> Result<Option<&'a RawValue>, Refused> {
        let Some(at) = self.known.iter().position(|field| field.name == name) else { return Ok(None) };
        match (self.values[at], &self.lookalikes[at]) {
            (None, Some(unknown)) => {
                Err(Refused::bad_request(format!("unknown field {unknown:?}: did you mean {name:?}?")))
            }
            (value, _) => Ok(value),
        }
    }

    /// The value of a field; `None` if it is absent or `null`.
    pub(super) fn optional<T: Deserialize<'a>>(&self, name: &str) -> Result<Option<T>, Refused> {
        let Some(value) = self.raw(name)? else { return Ok(None) };
        serde_json::from_str(value.get()).map_err(|error| {
            // Drop the line and column, which refer to the value rather than to the client's whole packet.
            let text = error.to_string();
            let cause = text.rsplit_once(" at line ").map_or(&*text, |(cause, _)| cause);
            Refused::bad_request(format!("{name}: {cause}"))
        })
    }

    pub(super) fn required<T: Deserialize<'a>>(&self, name: &str) -> Result<T, Refused> {
        self.optional(name)?.ok_or_else(|| Refused::bad_request(format!("{name}: is missing")))
    }

    /// The value of a field that is `false` by default.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Refused> {
        Ok(self.optional(name)?.unwrap_or(false))
    }
}

impl<'a, const N: usize> DeserializeSeed<'a> for Fields<'a, N> {
    type Value = Self;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'a, const N: usize> Visitor<'a> for Fields<'a, N> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
        #[derive(Deserialize)]
        struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

        while let Some((Key(name), value)) = map.next_entry::<Key<'a>, &'a RawValue>()? {
            if let Some(at) = self.known.iter().position(|field| field.name == name) {
                if self.values[at].replace(value).is_some() {
                    return Err(M::Error::duplicate_field(self.known[at].name));
                }
                continue;
            }
            for (at, field) in self.known.iter().enumerate() {
                if self.values[at].is_none() && self.lookalikes[at].is_none() && field.is_meant_by(&name, value) {
                    self.lookalikes[at] = Some(name.clone());
                }
            }
        }
        Ok(self)
    }
}
