//! The JSON Lines format that `starling history` exports and imports.
//!
//! ```text
//! {"starling_history":1,"version":"0.1.0","host":"gw-0","exported_ms":1790000000000,"clean":true}
//! {"slot":17,"state":"…"}
//! {"namespace":"/","room":"lobby","offset":7,"epoch":"…","event":"chat","args":["hi"],"time_ms":1790000000000,"frame":"…","sum":"…"}
//! {"end":true,"slots":1,"messages":1}
//! ```
//!
//! Invariants:
//! - `frame` is the stored message, byte for byte, in base64. The other fields of its line are for people and their
//!   tools. The line is refused if they name a different room, offset, epoch or time than the frame.
//! - `state` is a slot's resume state. It is written only if the store was closed cleanly, so that an epoch continues
//!   only if no message can be missing.
//! - The end line of an export has `deletions` if history was deleted: the epochs of those rooms depend on it. It is JSON
//!   in base64, because tools would round its numbers. Earlier versions ignore the field.
//! - Parsing never panics: any text yields a line or an error message. The end line counts the preceding lines, so that
//!   a truncated file is detected.

use std::collections::{BTreeSet, HashMap};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mesh::slot::Resume;
use mesh::wire::message::Frame;
use persistence::Record;
use serde::Deserialize;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::{formats::envelope, state::tombstones::Deletions};

mod lines;

pub(crate) use lines::Records;

/// The file format version that this build reads and writes.
const FORMAT: u64 = 1;

/// One line of a history file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Line {
    /// The first line.
    Header(Header),
    /// The resume state of a slot.
    Slot { slot: u16, state: Bytes },
    /// One message.
    Message(Record),
    /// The last line.
    End(Totals, Deletions),
}

/// The first line of a history file, which describes the export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// Version of the program that wrote the file.
    pub(crate) version: String,
    /// Host on which the file was written.
    pub(crate) host: String,
    /// Time of the export, in Unix milliseconds.
    pub(crate) exported_ms: u64,
    /// Whether the store was closed cleanly, so that no acknowledged message is missing.
    pub(crate) clean: bool,
}

impl Header {
    /// The header of a file that this program writes.
    pub(crate) fn new(host: String, exported_ms: u64, clean: bool) -> Header {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Header { version, host, exported_ms, clean }
    }
}

/// How many lines of each kind a file has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) slots: u64,
    pub(crate) messages: u64,
}

/// The fields that the parser reads, for all kinds of line.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    starling_history: Option<u64>,
    version: String,
    host: String,
    exported_ms: u64,
    clean: bool,
    slot: Option<u16>,
    state: Option<String>,
    namespace: String,
    room: String,
    offset: u64,
    epoch: String,
    time_ms: u64,
    frame: Option<String>,
    sum: String,
    end: bool,
    slots: u64,
    messages: u64,
    deletions: Option<String>,
}

impl Line {
    /// Serializes the line, without a newline. Returns `None` if this version cannot decode the record's frame.
    pub(crate) fn text(&self) -> Option<String> {
        Some(match self {
            Line::Header(Header { version, host, exported_ms, clean }) => json!({
                "starling_history": FORMAT, "version": version, "host": host, "exported_ms": exported_ms, "clean": clean
            })
            .to_string(),
            Line::Slot { slot, state } => json!({ "slot": slot, "state": STANDARD.encode(state) }).to_string(),
            Line::Message(record) => message(record)?,
            Line::End(Totals { slots, messages }, deletions) => {
                let mut end = json!({ "end": true, "slots": slots, "messages": messages });
                if !deletions.is_empty() {
                    end["deletions"] = STANDARD.encode(serde_json::to_vec(deletions).ok()?).into();
                }
                end.to_string()
            }
        })
    }

    /// Parses a line.
    ///
    /// # Errors
    /// The reason why the line is invalid, phrased to follow the words "line N".
    pub(crate) fn read(text: &str) -> Result<Line, String> {
        let fields: Fields = serde_json::from_str(text).map_err(|error| format!("cannot be read: {error}"))?;
        match &fields {
            Fields { starling_history: Some(FORMAT), .. } => {
                let Fields { version, host, exported_ms, clean, .. } = fields;
                Ok(Line::Header(Header { version, host, exported_ms, clean }))
            }
            Fields { starling_history: Some(other), .. } => {
                Err(format!("begins a file of format {other}, this version reads format {FORMAT}"))
            }
            Fields { frame: Some(frame), .. } => Ok(Line::Message(record(&fields, frame)?)),
            Fields { slot: Some(number), state: Some(state), .. } => slot(*number, state),
            Fields { end: true, slots, messages, .. } => {
                let deletions = fields.deletions.as_deref().map(deletions).transpose()?;
                Ok(Line::End(Totals { slots: *slots, messages: *messages }, deletions.unwrap_or_default()))
            }
            Fields { .. } => Err("is none of header, slot, message and end".to_owned()),
        }
    }
}

fn message(record: &Record) -> Option<String> {
    let frame = Frame::decode(record.body.clone()).ok()?;
    // The record of a deletion holds no event, and is exported without `event` and `args`.
    let item = envelope::item(&frame).unwrap_or_else(|| {
        json!({ "offset": frame.n, "epoch": envelope::epoch(frame.lineage), "time_ms": frame.time_ms }).to_string()
    });
    // Arguments are raw JSON, which may have line breaks between its tokens.
    let item = item.replace(['\n', '\r'], "");
    let place = json!({ "namespace": frame.room.namespace(), "room": frame.room.room() }).to_string();
    let bytes = json!({ "frame": STANDARD.encode(&record.body), "sum": sum(&record.body) }).to_string();
    Some(format!("{{{},{},{}}}", strip_braces(&place), strip_braces(&item), strip_braces(&bytes)))
}

/// Strips the outer braces from a JSON object.
fn strip_braces(object: &str) -> &str {
    object.strip_prefix('{').and_then(|object| object.strip_suffix('}')).unwrap_or(object)
}

fn sum(body: &[u8]) -> String {
    format!("{:016x}", xxh3_64(body))
}

fn slot(slot: u16, state: &str) -> Result<Line, String> {
    let state = decode_base64("state", state)?;
    if slot >= mesh::SLOTS {
        return Err(format!("needs a slot below {}", mesh::SLOTS));
    }
    Resume::decode(state.clone())
        .map(|_| Line::Slot { slot, state })
        .ok_or_else(|| "has an invalid slot state".to_owned())
}

fn deletions(text: &str) -> Result<Deletions, String> {
    serde_json::from_slice(&decode_base64("deletions", text)?).map_err(|_| "has invalid deletions".to_owned())
}

fn record(fields: &Fields, frame: &str) -> Result<Record, String> {
    let body = decode_base64("frame", frame)?;
    if fields.sum != sum(&body) {
        return Err("is damaged: its frame does not match its checksum".to_owned());
    }
    let frame = Frame::decode(body.clone())
        .map_err(|error| format!("holds a frame that this version cannot decode: {error}"))?;
    if frame.slot != frame.room.slot() || frame.n == 0 || frame.is_volatile() {
        return Err("holds a message that is not valid in stored history".to_owned());
    }
    let declared = (&*fields.namespace, &*fields.room, fields.offset, &*fields.epoch, fields.time_ms);
    let epoch = envelope::epoch(frame.lineage);
    if declared != (frame.room.namespace(), frame.room.room(), frame.n, &epoch, frame.time_ms) {
        return Err("names another room, offset, epoch or time than its frame; a message cannot be edited".to_owned());
    }
    Ok(Record { slot: frame.slot, room: frame.room.as_bytes().clone(), n: frame.n, time_ms: frame.time_ms, body })
}

fn decode_base64(name: &str, text: &str) -> Result<Bytes, String> {
    STANDARD.decode(text).map(Bytes::from).map_err(|error| format!("has a \"{name}\" that is no base64: {error}"))
}

/// Validates the order and the totals of a history file, line by line.
#[derive(Debug, Default)]
pub(crate) struct FileValidator {
    header: Option<Header>,
    seen: Totals,
    ended: bool,
    slots: BTreeSet<u16>,
    newest: HashMap<Bytes, u64>,
}

impl FileValidator {
    /// Parses the next line and checks that it is allowed at this position.
    ///
    /// # Errors
    /// The reason why the line is refused, phrased to follow the words "line N".
    pub(crate) fn handle_line(&mut self, text: &str) -> Result<Line, String> {
        let line = Line::read(text)?;
        if self.ended {
            return Err("comes after the end line".to_owned());
        }
        if self.header.is_none() != matches!(line, Line::Header(_)) {
            return Err("must be the header if it is the first line, and must not be one otherwise".to_owned());
        }
        match &line {
            Line::Header(header) => self.header = Some(header.clone()),
            Line::Slot { slot, .. } if self.slots.insert(*slot) => self.seen.slots += 1,
            Line::Slot { slot, .. } => return Err(format!("repeats the state of slot {slot}")),
            Line::Message(record) => {
                let newest = self.newest.entry(record.room.clone()).or_default();
                if *newest >= record.n {
                    return Err(format!("has offset {}, the line before it in this room had {newest}", record.n));
                }
                *newest = record.n;
                self.seen.messages += 1;
            }
            Line::End(totals, _) if *totals == self.seen => self.ended = true,
            Line::End(totals, _) => {
                return Err(format!(
                    "ends {} messages and {} slots, but the file has {} and {}",
                    totals.messages, totals.slots, self.seen.messages, self.seen.slots
                ));
            }
        }
        Ok(line)
    }

    /// Returns the number of rooms in the file, and its totals.
    ///
    /// # Errors
    /// The file is truncated.
    pub(crate) fn finish(&self) -> Result<(usize, Totals), String> {
        if self.ended {
            Ok((self.newest.len(), self.seen))
        } else {
            Err("there is no end line: the file was cut short".to_owned())
        }
    }
}

#[cfg(test)]
mod tests;
