//! Validates and scans JSON text without building a value tree.
//!
//! Invariants:
//! - `check` runs first and accepts only valid JSON of bounded depth. The other functions need that for a meaningful
//!   result, but terminate without a panic on any text.
//! - Unpaired surrogate escapes are accepted. JavaScript writes them when a string is split inside an emoji, and parses
//!   them again.

use std::{borrow::Cow, fmt};

use memchr::memchr2;
use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, Visitor},
};

/// The maximum nesting depth of values that are scanned or converted to or from msgpack, regardless of the configured
/// limits. `serde_json` has the same bound.
pub(super) const DEPTH_MAX: usize = 128;

/// Why a text was refused as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The text is not valid JSON.
    #[error("invalid JSON")]
    Syntax,
    /// Arrays and objects are nested more deeply than allowed.
    #[error("JSON nested more than {limit} deep")]
    TooDeep {
        /// The limit in force.
        limit: usize,
    },
    /// A placeholder for an attachment that does not exist.
    #[error("placeholder without its attachment")]
    Placeholder,
}

/// Checks that `text` is one JSON value, nested at most `limit` deep.
pub(super) fn check(text: &str, limit: usize) -> Result<(), JsonError> {
    check_depth(text.as_bytes(), limit)?;
    serde_json::from_str::<IgnoredAny>(text).map(drop).map_err(|_| JsonError::Syntax)
}

pub(super) fn check_depth(mut rest: &[u8], limit: usize) -> Result<(), JsonError> {
    let mut depth = 0_usize;
    while let [byte, tail @ ..] = rest {
        rest = tail;
        match byte {
            b'"' => rest = &rest[string_end(rest)..],
            b'[' | b'{' if depth == limit => return Err(JsonError::TooDeep { limit }),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

/// Given the text after a string's opening quote, returns the offset just past its closing quote.
fn string_end(rest: &[u8]) -> usize {
    let mut at = 0;
    while let Some(found) = memchr2(b'"', b'\\', &rest[at..]) {
        if rest[at + found] == b'"' {
            return at + found + 1;
        }
        at = (at + found + 2).min(rest.len());
    }
    rest.len()
}

/// The text of the first element of a non-empty array, if it is a string or another scalar.
pub(super) fn first_element(array: &str) -> Option<&str> {
    let rest = array.trim_ascii_start().strip_prefix('[')?.trim_ascii_start();
    let end = match rest.as_bytes().first()? {
        b'"' => 1 + string_end(&rest.as_bytes()[1..]),
        _ => scalar_end(rest.as_bytes()),
    };
    rest.get(..end).filter(|element| !element.is_empty())
}

/// The offset at which a number or literal ends.
fn scalar_end(rest: &[u8]) -> usize {
    rest.iter().position(|byte| b",]}: \t\r\n[{\"".contains(byte)).unwrap_or(rest.len())
}

/// Unescapes a quoted JSON string; `None` if the result is not valid Unicode.
pub(super) fn unescape(string: &str) -> Option<Cow<'_, str>> {
    let inner = string.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') { serde_json::from_str(string).ok().map(Cow::Owned) } else { Some(Cow::Borrowed(inner)) }
}

/// Unescapes a quoted JSON string, replacing unpaired surrogates.
pub(super) fn unescape_lossy(string: &str) -> Cow<'_, str> {
    unescape(string).unwrap_or_else(|| {
        let Ok(Bytes(bytes)) = serde_json::from_str(string) else { return Cow::Borrowed("") };
        Cow::Owned(String::from_utf8_lossy(&bytes).into_owned())
    })
}

/// A JSON string deserialized as bytes, which makes serde_json skip UTF-8 validation.
struct Bytes(Vec<u8>);

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        struct Content;

        impl Visitor<'_> for Content {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes(bytes.to_vec()))
            }
        }

        deserializer.deserialize_bytes(Content)
    }
}

/// Checks that every placeholder in `text` refers to an existing attachment. Repeated references are allowed.
pub(super) fn check_placeholders(text: &str, attachments: usize) -> Result<(), JsonError> {
    shapes(text, attachments).map(drop)
}

/// The kind and size of a JSON array or object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// An array with this many elements.
    Array(u32),
    /// An object with this many keys.
    Object(u32),
    /// A placeholder object for an attachment.
    Attachment(Placeholder),
}

/// The location of an attachment placeholder in JSON text. A placeholder is an object like
/// `{"_placeholder":true,"num":0}`; other keys in it are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placeholder {
    /// The byte offset of the object in the text.
    pub at: usize,
    /// The length of the object in bytes.
    pub length: usize,
    /// The index of the attachment.
    pub num: usize,
}

/// Lists the placeholders in `text` in order, as clients interpret them. If `attachments` is zero, no object is a
/// placeholder.
///
/// # Errors
/// The text is not JSON, is nested more than 128 deep, or refers to a missing attachment. This cannot happen for
/// decoded arguments.
pub fn placeholders(text: &str, attachments: usize) -> Result<Vec<Placeholder>, JsonError> {
    if attachments == 0 {
        return Ok(Vec::new());
    }
    check(text, DEPTH_MAX)?;
    let attached = |shape| if let Shape::Attachment(placeholder) = shape { Some(placeholder) } else { None };
    Ok(shapes(text, attachments)?.into_iter().filter_map(attached).collect())
}

/// Lists the arrays and objects of `text` in the order they begin, skipping the contents of placeholders. If
/// `attachments` is zero, no object is a placeholder. Recursion is bounded because `check` limited the depth.
pub(super) fn shapes(text: &str, attachments: usize) -> Result<Vec<Shape>, JsonError> {
    let mut walker = Walker { cursor: Cursor::new(text), length: text.len(), attachments, shapes: Vec::new() };
    walker.value()?;
    Ok(walker.shapes)
}

struct Walker<'a> {
    cursor: Cursor<'a>,
    /// The length of the whole text.
    length: usize,
    attachments: usize,
    shapes: Vec<Shape>,
}

impl<'a> Walker<'a> {
    /// Consumes one value, and returns its text if it is a scalar.
    fn value(&mut self) -> Result<&'a str, JsonError> {
        match self.cursor.peek() {
            Some(b'{') => self.object(),
            Some(b'[') => self.array(),
            Some(_) => Ok(self.cursor.scalar()),
            None => Ok(""),
        }
    }

    fn array(&mut self) -> Result<&'a str, JsonError> {
        let index = self.shapes.len();
        self.shapes.push(Shape::Array(0));
        let mut count = 0;
        self.cursor.eat("[");
        while !self.cursor.eat("]") && !self.cursor.rest.is_empty() {
            self.value()?;
            self.cursor.eat(",");
            count += 1;
        }
        self.shapes[index] = Shape::Array(count);
        Ok("")
    }

    /// Consumes an object. For a repeated key the last occurrence wins, as in every client's JSON parser.
    fn object(&mut self) -> Result<&'a str, JsonError> {
        let (index, start) = (self.shapes.len(), self.cursor.rest.len());
        self.shapes.push(Shape::Object(0));
        let mut count = 0;
        let (mut placeholder, mut num) = ("", "");
        self.cursor.eat("{");
        while !self.cursor.eat("}") && !self.cursor.rest.is_empty() {
            let key = self.cursor.scalar();
            self.cursor.eat(":");
            let value = self.value()?;
            match unescape(key).as_deref() {
                Some("_placeholder") => placeholder = value,
                Some("num") => num = value,
                Some(_) | None => {}
            }
            self.cursor.eat(",");
            count += 1;
        }
        self.shapes[index] = Shape::Object(count);
        if placeholder == "true" && self.attachments > 0 {
            let num = num.parse().ok().filter(|num| *num < self.attachments).ok_or(JsonError::Placeholder)?;
            self.shapes.truncate(index);
            let (at, length) = (self.length - start, start - self.cursor.rest.len());
            self.shapes.push(Shape::Attachment(Placeholder { at, length, num }));
        }
        Ok("")
    }
}

/// A position in JSON text. It makes progress on any input and stops at the end.
#[derive(Clone)]
pub(super) struct Cursor<'a> {
    rest: &'a str,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str) -> Cursor<'a> {
        Cursor { rest: text }
    }

    /// Skips whitespace and returns the next byte.
    pub(super) fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.as_bytes().first().copied()
    }

    /// Consumes a string, number or literal. It takes at least one character, so that invalid text cannot stall the
    /// cursor.
    pub(super) fn scalar(&mut self) -> &'a str {
        self.peek();
        let end = match self.rest.as_bytes() {
            [b'"', tail @ ..] => 1 + string_end(tail),
            bytes => scalar_end(bytes),
        };
        self.advance(self.rest.ceil_char_boundary(end.max(1)))
    }

    /// Consumes one value of any kind and depth.
    pub(super) fn skip_value(&mut self) {
        if !matches!(self.peek(), Some(b'[' | b'{')) {
            self.scalar();
            return;
        }
        let mut rest = self.rest.as_bytes();
        let mut depth = 0_usize;
        while let [byte, tail @ ..] = rest {
            rest = tail;
            match byte {
                b'"' => rest = &rest[string_end(rest)..],
                b'[' | b'{' => depth += 1,
                b']' | b'}' if depth == 1 => break,
                b']' | b'}' => depth -= 1,
                _ => {}
            }
        }
        self.advance(self.rest.len() - rest.len());
    }

    /// Consumes `token` if it is next.
    #[inline]
    pub(super) fn eat(&mut self, token: &str) -> bool {
        self.peek();
        let rest = self.rest.strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes `length` bytes, which must end on a character boundary.
    pub(super) fn advance(&mut self, length: usize) -> &'a str {
        let (passed, rest) = self.rest.split_at_checked(length).unwrap_or((self.rest, ""));
        self.rest = rest;
        passed
    }
}

#[cfg(test)]
mod tests;
