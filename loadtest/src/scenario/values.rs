//! Scenario values with a custom syntax, parsed the same way from a file and from the command line.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::de::Error as _;
use serde::de::value::StringDeserializer;
use serde::{Deserialize, Deserializer};

/// Numbers of members to measure, in this order; never empty, never zero.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Steps {
    pub(crate) members: Vec<u32>,
    /// The text could also be one number with a thousands separator, as `2,500` could.
    pub(crate) ambiguous: bool,
}

/// The JSON auth payload that clients send when they connect. It may contain a secret, so `Debug` omits it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Auth(pub(crate) String);

impl FromStr for Steps {
    type Err = String;

    fn from_str(text: &str) -> Result<Steps, String> {
        // A group with a leading zero, as in `1,050`, can only be part of a larger number.
        let number =
            |part: &str| part.trim().parse().ok().filter(|members| *members > 0 && !part.trim().starts_with('0'));
        let steps: Option<Vec<u32>> = text.split(',').map(number).collect();
        let members = steps.ok_or_else(|| {
            format!("`{text}` is not a member count or a comma-separated list of counts; use no thousands separators")
        })?;
        let groups = text.trim().split_once(',');
        let ambiguous =
            groups.is_some_and(|(high, low)| high.len() <= 3 && low.len() == 3 && low.parse::<u32>().is_ok());
        Ok(Steps { members, ambiguous })
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<String> = self.members.iter().map(ToString::to_string).collect();
        f.write_str(&numbers.join(","))
    }
}

impl FromStr for Auth {
    type Err = String;

    fn from_str(text: &str) -> Result<Auth, String> {
        let object: serde_json::Map<String, serde_json::Value> =
            serde_json::from_str(text).map_err(|error| format!("not a JSON object: {error}"))?;
        serde_json::to_string(&object).map(Auth).map_err(|error| error.to_string())
    }
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Auth")
    }
}

/// A raw value in a scenario file. `500` and `"500"` are equivalent.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string, a whole number or a list of whole numbers")]
enum RawValue {
    Whole(i64),
    Switch(bool),
    Text(String),
    List(Vec<i64>),
}

impl RawValue {
    /// The value as it would be written on the command line.
    fn into_text(self) -> String {
        match self {
            RawValue::Whole(number) => number.to_string(),
            RawValue::Switch(on) => on.to_string(),
            RawValue::Text(text) => text,
            RawValue::List(numbers) => numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        }
    }
}

/// Deserializes a value with the `FromStr` parser that the command line uses.
pub(super) fn written<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    RawValue::deserialize(input)?.into_text().parse().map(Some).map_err(D::Error::custom)
}

/// Deserializes a duration with the parser that the command line uses.
pub(super) fn duration<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    crate::util::input::duration(&RawValue::deserialize(input)?.into_text()).map(Some).map_err(D::Error::custom)
}

/// Deserializes an enum variant name in any letter case.
pub(super) fn choice<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Option<T>, D::Error> {
    let word = String::deserialize(input)?.trim().to_lowercase();
    T::deserialize(StringDeserializer::new(word)).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousands_separator_is_noticed() {
        let ambiguous = |text: &str| text.parse::<Steps>().ok().map(|steps| steps.ambiguous);
        assert_eq!(
            ["2,500", "2, 500", "1000,2000", "1,050", "1,000"].map(ambiguous),
            [Some(true), Some(false), Some(false), None, None]
        );
    }
}
