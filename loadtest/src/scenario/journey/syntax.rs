//! A step as it is written: its kind, the keys that each kind accepts, and the types of their values.

use std::ops::RangeInclusive;

use serde::de::{DeserializeOwned, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use toml::{Spanned, Table, Value};

use super::template::is_secret_key;
use crate::util::{format::printable, input};

const REQUEST: &str = "query headers form json body status match save share to received timeout seat name";
/// The key that names each kind of step, and the other keys that it accepts.
const KINDS: [(&str, Kind, &str); 11] = [
    ("get", Kind::Request("GET"), REQUEST),
    ("post", Kind::Request("POST"), REQUEST),
    ("put", Kind::Request("PUT"), REQUEST),
    ("patch", Kind::Request("PATCH"), REQUEST),
    ("delete", Kind::Request("DELETE"), REQUEST),
    ("connect", Kind::Connect, "auth query headers timeout name"),
    ("emit", Kind::Emit, "ack match share to received timeout seat name"),
    ("wait", Kind::Wait, "match save share reply timeout seat name"),
    ("think", Kind::Think, "seat"),
    ("meet", Kind::Meet, ""),
    ("repeat", Kind::Repeat, "steps seat"),
];

/// The part of a scenario file that holds the steps.
#[derive(Deserialize)]
pub(super) struct File {
    pub(super) journey: Spanned<Vec<Spanned<Written>>>,
}

/// A kind of step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A request with this method.
    Request(&'static str),
    Connect,
    Emit,
    Wait,
    Think,
    Meet,
    Repeat,
}

/// One step. Its nested steps keep their places in the file, which a plain table would lose.
#[derive(Debug, Default)]
pub(super) struct Written {
    keys: Table,
    steps: Option<Vec<Spanned<Written>>>,
}

impl Written {
    /// The kind and the key that names it. Fails if another key does not belong to that kind.
    pub(super) fn kind(&self) -> Result<(&'static str, Kind), String> {
        let keys: Vec<&str> =
            self.keys.keys().map(String::as_str).chain(self.steps.as_ref().map(|_| "steps")).collect();
        let Some((name, kind, accepted)) = KINDS.into_iter().find(|(name, ..)| keys.contains(name)) else {
            let kinds = KINDS.map(|(name, ..)| name).join(", ");
            return Err(format!("unknown step `{}`; a step is one of {kinds}", keys.join("`, `")));
        };
        match keys.iter().find(|key| **key != name && !accepted.split(' ').any(|it| it == **key)) {
            Some(key) if accepted.is_empty() => Err(format!("`{name}` has no key `{key}`")),
            Some(key) => Err(format!("`{name}` has no key `{key}`; its keys are {}", accepted.replace(' ', ", "))),
            None => Ok((name, kind)),
        }
    }

    pub(super) fn steps(&self) -> &[Spanned<Written>] {
        self.steps.as_deref().unwrap_or_default()
    }

    pub(super) fn value(&self, key: &str) -> Option<&Value> {
        self.keys.get(key)
    }

    /// The value of a key as the type `T`.
    pub(super) fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, String> {
        let value = self.value(key).cloned().map(Value::try_into).transpose();
        value.map_err(|error| format!("`{key}`: {}", error.message()))
    }

    /// The same, with the type's default for a missing key.
    pub(super) fn or_default<T: DeserializeOwned + Default>(&self, key: &str) -> Result<T, String> {
        Ok(self.read(key)?.unwrap_or_default())
    }

    /// The name of the step in reports: the key of its kind, and its path or event.
    pub(super) fn label(&self, key: &str) -> Result<String, String> {
        let subject = self.value(key).and_then(|value| value.get(0).unwrap_or(value).as_str());
        let subject = subject.and_then(|text| text.split('?').next()).unwrap_or_default();
        let name: Option<String> = self.read("name")?;
        Ok(printable(&name.unwrap_or_else(|| format!("{key} {subject}"))))
    }

    /// Those of the `outer` seats that take this step.
    pub(super) fn seats(&self, outer: &[bool]) -> Result<Vec<bool>, String> {
        let chosen: Vec<usize> = match self.value("seat") {
            None => return Ok(outer.to_vec()),
            Some(Value::String(word)) if word == "others" => (1..outer.len()).collect(),
            Some(Value::Array(_)) => self.or_default("seat")?,
            Some(Value::Integer(_)) => vec![self.or_default("seat")?],
            Some(_) => return Err("`seat` is a number, a list of numbers, or \"others\"".to_owned()),
        };
        let mut seats = vec![false; outer.len()];
        for seat in chosen {
            let missing = || format!("a group of {} has no seat {seat}; the first is 0", outer.len());
            seats[seat] = *outer.get(seat).ok_or_else(missing)?;
        }
        Ok(seats)
    }

    /// The number of rounds of a `repeat`; `None` for "forever".
    pub(super) fn times(&self) -> Result<Option<u32>, String> {
        if self.value("repeat").and_then(Value::as_str) == Some("forever") {
            return Ok(None);
        }
        let times = self.read::<u32>("repeat").ok().flatten().filter(|times| *times > 0);
        times.map(Some).ok_or_else(|| "`repeat` is a number from 1, or \"forever\"".to_owned())
    }

    /// The range of a `think`, in nanoseconds.
    pub(super) fn pause(&self) -> Result<RangeInclusive<u64>, String> {
        let text =
            self.value("think").and_then(Value::as_str).ok_or("`think` is a time such as \"2s\" or \"1s..5s\"")?;
        let (shortest, longest) = text.split_once("..").unwrap_or((text, text));
        let pause = nanoseconds(shortest)?..=nanoseconds(longest)?;
        if pause.is_empty() { Err(format!("`{text}` must begin with the shorter time")) } else { Ok(pause) }
    }

    /// The strings under keys that name a credential.
    pub(super) fn secrets(&self) -> Vec<String> {
        let sent = self.keys.iter().filter(|(key, _)| !matches!(key.as_str(), "save" | "ack"));
        sent.flat_map(|(key, value)| secrets(value, is_secret_key(key))).collect()
    }
}

/// Parses a duration.
pub(super) fn nanoseconds(text: &str) -> Result<u64, String> {
    u64::try_from(input::duration(text)?.as_nanos()).map_err(|_| format!("`{text}` is too long"))
}

fn secrets(value: &Value, is_secret: bool) -> Vec<String> {
    match value {
        Value::String(text) if is_secret && !text.contains('{') => vec![text.trim_start_matches("Bearer ").to_owned()],
        Value::Array(items) => items.iter().flat_map(|item| secrets(item, is_secret)).collect(),
        Value::Table(table) => {
            table.iter().flat_map(|(key, it)| secrets(it, is_secret || is_secret_key(key))).collect()
        }
        Value::String(_) | Value::Integer(_) | Value::Float(_) | Value::Boolean(_) | Value::Datetime(_) => Vec::new(),
    }
}

impl<'de> Deserialize<'de> for Written {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Written, D::Error> {
        input.deserialize_map(Written::default())
    }
}

impl<'de> Visitor<'de> for Written {
    type Value = Written;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a step such as { connect = \"/\" }")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Written, A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            if key == "steps" {
                self.steps = Some(map.next_value()?);
            } else {
                self.keys.insert(key, map.next_value()?);
            }
        }
        Ok(self)
    }
}
