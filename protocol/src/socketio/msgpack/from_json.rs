//! Converts JSON arguments to msgpack, replacing placeholders with their attachments.
//!
//! The text is read twice. The first pass counts the elements of each array and object, because msgpack puts the count
//! first.
//!
//! Invariants:
//! - The output is always one complete value in its shortest encoding.
//! - Each attachment is written at most once. msgpack has no references, so a repeated placeholder, which no client
//!   sends, would multiply the attachment's bytes.

use bytes::Bytes;

use super::{DEPTH_MAX, date::Date, write};
use crate::socketio::json::{self, Cursor, Placeholder, Shape};

/// Appends `text` as a msgpack value. Writes nil if the text is not JSON, is nested too deeply or refers to a missing
/// attachment, none of which can happen for decoded arguments.
pub(super) fn put(out: &mut Vec<u8>, text: &str, attachments: &[Bytes]) {
    let checked = json::check(text, DEPTH_MAX).and_then(|()| json::shapes(text, attachments.len()));
    match checked {
        Ok(shapes) => {
            let attachments = attachments.iter().map(Some).collect();
            Writer { out, cursor: Cursor::new(text), shapes: shapes.into_iter(), attachments }.value();
        }
        Err(_) => write::nil(out),
    }
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    cursor: Cursor<'a>,
    /// The kinds and sizes of the arrays and objects not yet written.
    shapes: std::vec::IntoIter<Shape>,
    /// The attachments; `None` for those already written.
    attachments: Vec<Option<&'a Bytes>>,
}

impl Writer<'_> {
    fn value(&mut self) {
        match self.cursor.peek() {
            Some(b'[' | b'{') => self.container(),
            Some(b'"') => {
                let string = self.cursor.scalar();
                match Date::from_json(string) {
                    Some(date) => write::date(self.out, date),
                    None => write::text(self.out, &json::unescape_lossy(string)),
                }
            }
            Some(_) | None => match self.cursor.scalar() {
                "true" => write::bool(self.out, true),
                "false" => write::bool(self.out, false),
                number => write::number(self.out, number),
            },
        }
    }

    fn container(&mut self) {
        match self.shapes.next() {
            Some(Shape::Array(count)) => {
                write::array(self.out, count);
                self.cursor.eat("[");
                for _ in 0..count {
                    self.value();
                    self.cursor.eat(",");
                }
                self.cursor.eat("]");
            }
            Some(Shape::Object(count)) => {
                write::map(self.out, count);
                self.cursor.eat("{");
                for _ in 0..count {
                    let key = json::unescape_lossy(self.cursor.scalar());
                    write::text(self.out, &key);
                    self.cursor.eat(":");
                    self.value();
                    self.cursor.eat(",");
                }
                self.cursor.eat("}");
            }
            Some(Shape::Attachment(Placeholder { num, length, .. })) => {
                match self.attachments.get_mut(num).and_then(Option::take) {
                    Some(data) => write::binary(self.out, data),
                    None => write::nil(self.out),
                }
                self.cursor.advance(length);
            }
            // Unreachable: `json::shapes` returns one shape per array or object.
            None => write::nil(self.out),
        }
    }
}
