//! Converts arguments to and from the plain JSON that backends use, in which a binary value is `{"$base64": "…"}`.
//!
//! Invariants:
//! - All other text is unchanged, including numbers and escapes.
//! - An object with any other key is not a binary value.
//! - The conversion round-trips.

use std::iter;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use bytestring::ByteString;
use protocol::socketio::Args;

use super::placeholder;

/// The key of a binary value, with its quotes. In valid JSON, this text after an opening brace can only be a key.
const KEY: &str = r#""$base64""#;

/// Why a JSON text cannot be converted to arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InlineError {
    /// A binary value is not valid base64.
    #[error("a value of \"$base64\" is not base64 (RFC 4648, with padding)")]
    Base64,
    /// The text has a literal placeholder, which clients would mistake for one of the binary values.
    #[error("an object with \"_placeholder\" cannot stand next to binary values")]
    Placeholder,
}

/// Converts arguments to one JSON array, with binary values inline.
pub(crate) fn to_text(args: &Args) -> ByteString {
    if args.attachments.is_empty() {
        return args.json.clone();
    }
    let mut out = String::new();
    placeholder::replace(&args.json, args.attachments.len(), &mut out, |num, out| {
        put(args.attachments.get(num).map_or(&[][..], |bytes| bytes), out);
    });
    out.into()
}

/// Converts `text`, a valid JSON array, to arguments with attachments.
///
/// # Errors
/// See [`InlineError`].
pub(crate) fn from_text(text: ByteString) -> Result<Args, InlineError> {
    let (mut json, mut copied) = (String::new(), 0);
    let mut attachments = Vec::new();
    for (key, _) in text.match_indices(KEY) {
        let Some(object) = text[copied..key].trim_ascii_end().strip_suffix('{') else { continue };
        let Some((base64, rest)) = only_value(&text[key + KEY.len()..]) else { continue };
        json.push_str(object);
        // Some JSON libraries escape slashes, which occur in base64.
        let base64 = base64.replace("\\/", "/");
        json.push_str(&format!(r#"{{"_placeholder":true,"num":{}}}"#, attachments.len()));
        attachments.push(Bytes::from(STANDARD.decode(base64).map_err(|_| InlineError::Base64)?));
        copied = text.len() - rest.len();
    }
    if attachments.is_empty() {
        return Ok(Args::text(text));
    }
    json.push_str(&text[copied..]);
    if !placeholder::names_each_once(iter::once(&*json), attachments.len()) {
        return Err(InlineError::Placeholder);
    }
    Ok(Args { json: json.into(), attachments })
}

/// Parses the text after a key as a string value that ends its object. Returns the string and the text after the
/// object.
fn only_value(after: &str) -> Option<(&str, &str)> {
    let value = after.trim_ascii_start().strip_prefix(':')?.trim_ascii_start().strip_prefix('"')?;
    let (text, rest) = value.split_once('"')?;
    Some((text, rest.trim_ascii_start().strip_prefix('}')?))
}

/// Appends `bytes` to `out` as the JSON object `{"$base64":"…"}`.
pub(super) fn put(bytes: &[u8], out: &mut String) {
    out.push_str("{\"$base64\":\"");
    STANDARD.encode_string(bytes, out);
    out.push_str("\"}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &'static str) -> Result<Args, InlineError> {
        from_text(ByteString::from_static(text))
    }

    #[test]
    fn binary_values_round_trip_at_any_depth() {
        let text = r#"[1.50,{"$base64":"aGk="},{"deep":[{"$base64":""},"\ud83d"]}]"#;
        let args = read(text).unwrap();
        let json = r#"[1.50,{"_placeholder":true,"num":0},{"deep":[{"_placeholder":true,"num":1},"\ud83d"]}]"#;
        assert_eq!(args, Args { json: json.into(), attachments: vec![Bytes::from_static(b"hi"), Bytes::new()] });
        assert_eq!(to_text(&args), text);
    }

    #[test]
    fn white_space_and_escaped_slashes_are_accepted() {
        let args = read(r#"[ { "$base64" : "\/\/8=" } ]"#).unwrap();
        assert_eq!(args.attachments, [Bytes::from_static(b"\xff\xff")]);
        assert_eq!(args.json, r#"[ {"_placeholder":true,"num":0} ]"#);
    }

    #[test]
    fn lookalikes_of_binary_values_are_unchanged() {
        for text in [
            r#"["{\"$base64\":\"aGk=\"}"]"#,
            r#"[{"$base64":1},{"$base64":"aGk=","x":1},{"x":1,"$base64":"aGk="},"$base64"]"#,
            r#"[{"_placeholder":true,"num":0}]"#,
        ] {
            assert_eq!(read(text), Ok(Args::text(text)), "{text}");
        }
    }

    #[test]
    fn invalid_base64_and_forged_placeholders_are_refused() {
        assert_eq!(read(r#"[{"$base64":"a b"}]"#), Err(InlineError::Base64));
        let forged = r#"[{"$base64":"aGk="},{"_placeholder":true,"num":0}]"#;
        assert_eq!(read(forged), Err(InlineError::Placeholder));
    }
}
