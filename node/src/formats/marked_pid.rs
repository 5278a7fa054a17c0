//! The *marked pid*, by which a node recognizes a client that has been connected before.
//!
//! A Socket.IO client that receives a `pid` in CONNECT adds it to `auth` whenever it reconnects, together with an
//! `offset`: the last string that ended an event. A marked pid names no session, and the application sees neither field.

use std::fmt;

use bytes::Bytes;
use serde::{
    Deserialize, Serialize,
    de::{Deserializer as _, MapAccess, Visitor},
};
use serde_json::{Value, value::RawValue};
use xxhash_rust::xxh3::xxh3_64;

use super::{envelope, head::Head};
use crate::runtime::random;

/// The end of a marked pid. The Python package removes an id of 22 characters with these last two bytes from `auth`, so
/// a rollback to a node that knows no mark fails no client.
const MARK: &str = "replayBacQ";
/// The longest `offset` that a client is left with. It must fit into CONNECT, also behind a proxy.
const OFFSET_BYTES_MAX: usize = 64 << 10;

/// A new id. A client that received its previous one again would report `socket.recovered`.
pub(crate) fn generate() -> String {
    format!("{:012x}{MARK}", random::unique() & 0xffff_ffff_ffff)
}

/// Identifies a marked pid in a node's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PidHash(u64);

impl PidHash {
    pub(crate) fn of(pid: &str) -> PidHash {
        PidHash(xxh3_64(pid.as_bytes()))
    }
}

/// The `pid` in the `auth` of a CONNECT.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Presented {
    Nothing,
    /// A marked pid, with the rest of `auth` if there is any.
    Marked(PidHash, Option<String>),
    /// The id of a session, or a field of the application.
    Other,
}

impl Presented {
    pub(crate) fn of(auth: Option<&str>) -> Presented {
        let Some(auth) = auth.filter(|auth| auth.contains(r#""pid""#)) else { return Presented::Nothing };
        let mut fields = serde_json::Deserializer::from_str(auth).deserialize_map(Fields).unwrap_or_default();
        let Some((_, pid)) = fields.iter().find(|(name, _)| name == "pid") else { return Presented::Nothing };
        if !pid.strip_suffix('"').is_some_and(|pid| pid.ends_with(MARK)) {
            return Presented::Other;
        }
        let pid = PidHash::of(pid.trim_matches('"'));
        // An `offset` that is no string is the application's own.
        fields.retain(|(name, value)| name != "pid" && !(name == "offset" && value.starts_with('"')));
        let rest = Vec::from_iter(fields.into_iter().map(|(name, value)| format!("{}:{value}", Value::String(name))));
        Presented::Marked(pid, (!rest.is_empty()).then(|| format!("{{{}}}", rest.join(","))))
    }
}

/// Reads the fields of an object in their order, each with the text of its value.
struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = Vec<(String, &'de str)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let entries = std::iter::from_fn(|| map.next_entry::<String, &RawValue>().transpose());
        entries.map(|entry| entry.map(|(name, value)| (name, value.get()))).collect()
    }
}

/// If an event ends in a string that is too long for an `offset`, returns an event that replaces it with an empty one.
pub(crate) fn offset_reset(frames: &[u8], max_payload: usize) -> Option<Bytes> {
    let bytes_max = OFFSET_BYTES_MAX.min(max_payload / 2);
    if frames.len() <= bytes_max {
        return None;
    }
    let head = Head::of_frames(frames).filter(|head| !head.is_ack)?;
    let text = head.json.strip_suffix(b"\"]")?;
    let end = &text[text.len().checked_sub(bytes_max)?..];
    let has_opening_quote = end.windows(2).any(|pair| pair[1] == b'"' && pair[0] != b'\\');
    let namespace = std::str::from_utf8(head.namespace).ok().filter(|_| !has_opening_quote)?;
    Some(envelope::notice(namespace, "starling:nothing", &Value::from("")))
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_marked_pid_has_the_form_that_the_python_package_removes() {
        let bytes = URL_SAFE_NO_PAD.decode(generate()).unwrap();
        assert_eq!(&bytes[14..], b"\x5a\x71");
    }

    #[test]
    fn the_pid_of_version_0_6_0_is_recognized() {
        let expected = Presented::Marked(PidHash::of("5c0e71b39a42replayBacQ"), None);
        assert_eq!(Presented::of(Some(r#"{"pid":"5c0e71b39a42replayBacQ"}"#)), expected);
    }

    #[test]
    fn the_other_fields_of_auth_keep_their_order_and_their_text() {
        let pid = generate();
        let of = |rest: &str| Presented::of(Some(&format!(r#"{{"pid":"{pid}"{rest}}}"#)));
        assert_eq!(of(r#","offset":"\ud83d""#), Presented::Marked(PidHash::of(&pid), None));
        assert_eq!(
            of(r#","z":1e400,"offset":"","a":1.0"#),
            Presented::Marked(PidHash::of(&pid), Some(r#"{"z":1e400,"a":1.0}"#.into()))
        );
        assert_eq!(Presented::of(Some(r#"{"user":{"pid":1}}"#)), Presented::Nothing);
        assert_eq!(Presented::of(Some(r#"{"pid":1}"#)), Presented::Other);
    }

    #[test]
    fn only_a_long_last_string_resets_the_offset() {
        let long = "\"\\".repeat(100);
        let reset = |event: &str, last| offset_reset(&envelope::notice("/a", event, &last), 200);
        assert_eq!(reset("e", json!(long)), Some(envelope::notice("/a", "starling:nothing", &json!(""))));
        assert_eq!([reset("e", json!([long])), reset(&long, json!("short"))], [None, None]);
    }
}
