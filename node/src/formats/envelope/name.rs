//! Names of rooms, users and events, which JSON may hold as strings or as numbers.
//!
//! Applications use database ids as rooms and users, so `7` and `"7"` are the same room. An event name keeps its JSON
//! type, because some client libraries register handlers by value and distinguish `7` from `"7"`.

use std::{borrow::Cow, fmt, ops::Deref};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, de};

/// 2^53. From this magnitude on, a floating-point number may have lost digits of an integer.
const EXACT_BELOW: f64 = 9_007_199_254_740_992.0;

/// A name that was read from a JSON string or number. It dereferences to its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    text: String,
    numeric: bool,
}

impl Name {
    /// Whether the name was written as a number.
    pub(crate) fn is_numeric(&self) -> bool {
        self.numeric
    }

    fn number(number: impl fmt::Display) -> Name {
        Name { text: number.to_string(), numeric: true }
    }
}

impl Deref for Name {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl From<Name> for String {
    fn from(name: Name) -> String {
        name.text
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Name, D::Error> {
        deserializer.deserialize_any(NameVisitor)
    }
}

struct NameVisitor;

impl de::Visitor<'_> for NameVisitor {
    type Value = Name;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a number")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Name, E> {
        Ok(Name { text: text.to_owned(), numeric: false })
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Name, E> {
        Ok(Name::number(number))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Name, E> {
        Ok(Name::number(number))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Name, E> {
        if number.abs() < EXACT_BELOW {
            // Adding zero turns -0 into 0.
            Ok(Name::number(number + 0.0))
        } else {
            Err(E::custom("the number is too large to be an exact name; send it as a string"))
        }
    }
}

impl JsonSchema for Name {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Name".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": ["string", "number"]})
    }
}

/// The name of an event that is about to be encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EventName<'a> {
    text: &'a str,
    numeric: bool,
}

impl<'a> EventName<'a> {
    /// Creates an event name. It is encoded as a JSON number if `numeric` is set and `text` is a valid number.
    pub(crate) fn new(text: &'a str, numeric: bool) -> EventName<'a> {
        EventName { text, numeric }
    }

    /// The name as JSON.
    pub(crate) fn to_json(self) -> String {
        if self.numeric && self.text.parse::<serde_json::Number>().is_ok() {
            return self.text.to_owned();
        }
        // Serializing a string cannot fail.
        serde_json::to_string(self.text).unwrap_or_default()
    }
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for EventName<'a> {
    fn from(text: &'a T) -> EventName<'a> {
        EventName::new(text.as_ref(), false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_read_as_its_text_and_never_rounded() {
        let read = |json| serde_json::from_str::<Name>(json).ok().map(String::from);
        for (json, text) in [("7", "7"), ("\"7\"", "7"), ("7.0", "7"), ("-1.5", "-1.5"), ("-0", "0")] {
            assert_eq!(read(json).as_deref(), Some(text), "{json}");
        }
        assert_eq!(read("18446744073709551615").as_deref(), Some("18446744073709551615"));
        for json in ["18446744073709551617", "1e30", "null", "true", "[7]", "{}"] {
            assert_eq!(read(json), None, "{json}");
        }
    }

    #[test]
    fn an_event_name_keeps_its_json_type() {
        assert_eq!(EventName::new("7", true).to_json(), "7");
        assert_eq!(EventName::from("7").to_json(), "\"7\"");
        assert_eq!(EventName::new("7,8", true).to_json(), "\"7,8\"");
    }
}
