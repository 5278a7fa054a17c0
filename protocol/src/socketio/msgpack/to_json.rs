//! Converts a msgpack value to JSON arguments, extracting binary values as attachments.
//!
//! Invariants:
//! - The text matches `JSON.stringify` of the same value, except that integers keep all their digits, and that the
//!   final `Z` of a date may be escaped (see `date`).
//! - If there are attachments, every placeholder was written by this module and not by the client.
//! - The text and attachments stay within the limits, and the depth limit bounds the recursion.

use std::io::Write as _;

use bytes::Bytes;
use bytestring::ByteString;

use super::{
    DEPTH_MAX, Dates,
    read::{Key, Reader, Token},
};
use crate::socketio::{Args, DecodeError, DecoderLimits, JsonError};

/// Reads one value from `reader`, which must be reading `message`. Attachments are slices of `message`.
pub(super) fn read(
    message: &Bytes,
    reader: &mut Reader<'_>,
    limits: &DecoderLimits,
    dates: Dates,
) -> Result<Args, DecodeError> {
    let depth = limits.json_depth.min(DEPTH_MAX);
    let mut writer =
        Writer { message, limits, dates, depth, json: Vec::new(), attachments: Vec::new(), attached: 0, forged: false };
    let token = reader.token()?;
    writer.value(reader, token, 0)?;
    if writer.forged && !writer.attachments.is_empty() {
        return Err(JsonError::Placeholder.into());
    }
    // The conversion cannot fail: everything written is ASCII or the content of a `str`.
    let json = ByteString::try_from(writer.json).unwrap_or_default();
    Ok(Args { json, attachments: writer.attachments })
}

struct Writer<'a> {
    message: &'a Bytes,
    limits: &'a DecoderLimits,
    dates: Dates,
    /// The maximum nesting depth.
    depth: usize,
    json: Vec<u8>,
    attachments: Vec<Bytes>,
    /// Bytes in `attachments`.
    attached: usize,
    /// Whether the input contains an object that looks like a placeholder.
    forged: bool,
}

impl Writer<'_> {
    /// Writes the value that starts with `token`, at nesting level `depth`.
    fn value(&mut self, reader: &mut Reader<'_>, token: Token<'_>, depth: usize) -> Result<(), DecodeError> {
        match token {
            Token::Nil => self.put("null"),
            Token::Bool(value) => self.put(if value { "true" } else { "false" }),
            Token::Unsigned(value) => self.json(&value),
            Token::Signed(value) => self.json(&value),
            // NaN and infinity become null, as in JavaScript.
            Token::Float(value) => self.json(&value),
            Token::Text(text) => self.json(text),
            Token::Date(date) => self.put(date.to_json(self.dates).as_deref().unwrap_or("null")),
            // Binary values count as a level too, because their placeholder is an object.
            Token::Array(_) | Token::Map(_) | Token::Binary(_) if depth == self.depth => {
                return Err(JsonError::TooDeep { limit: self.depth }.into());
            }
            Token::Binary(data) => self.attach(data)?,
            Token::Array(count) => {
                self.put("[");
                for index in 0..count {
                    self.put(if index == 0 { "" } else { "," });
                    let token = reader.token()?;
                    self.value(reader, token, depth + 1)?;
                }
                self.put("]");
            }
            Token::Map(count) => {
                self.put("{");
                let mut forged = false;
                for index in 0..count {
                    self.put(if index == 0 { "" } else { "," });
                    let key = reader.key()?;
                    let token = reader.token()?;
                    if key == Key::Text("_placeholder") {
                        forged = token == Token::Bool(true);
                    }
                    self.key(key);
                    self.value(reader, token, depth + 1)?;
                }
                self.put("}");
                self.forged |= forged;
            }
        }
        let limit = self.limits.bytes;
        if self.json.len().saturating_add(self.attached) > limit {
            Err(DecodeError::TooLarge { limit })
        } else {
            Ok(())
        }
    }

    /// Writes a key. JSON keys are strings, so an integer key becomes text, as in JavaScript and Python.
    fn key(&mut self, key: Key<'_>) {
        match key {
            Key::Text(text) => self.json(text),
            Key::Number(number) => self.json(&number.to_string()),
        }
        self.put(":");
    }

    fn attach(&mut self, data: &[u8]) -> Result<(), DecodeError> {
        let limit = self.limits.attachments;
        if self.attachments.len() == limit {
            return Err(DecodeError::TooManyAttachments { limit });
        }
        // Writing to a `Vec` cannot fail.
        let _ = write!(self.json, r#"{{"_placeholder":true,"num":{}}}"#, self.attachments.len());
        self.attached += data.len();
        self.attachments.push(self.message.slice_ref(data));
        Ok(())
    }

    fn put(&mut self, text: &str) {
        self.json.extend_from_slice(text.as_bytes());
    }

    fn json(&mut self, value: &(impl serde::Serialize + ?Sized)) {
        // Serializing a scalar to a `Vec` cannot fail.
        let _ = serde_json::to_writer(&mut self.json, value);
    }
}
