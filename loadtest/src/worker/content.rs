//! Builds payloads: a marker, followed by padding or wrapped in a JSON document.
//!
//! The document imitates a list of records from an API: its keys repeat and its values differ in every message, so it
//! compresses about as well as real JSON does.

use std::io::Write as _;

use super::marker::{self, Marker};
use crate::scenario::behavior::Content;

const BEFORE_MARKER: &str = r#"{"id":""#;
const BEFORE_ITEMS: &str = r#"","items":["#;
const BEFORE_NOTE: &str = r#"],"note":""#;
const END: &str = r#""}"#;
const STATES: [&str; 4] = ["open", "pending", "shipped", "closed"];
const WORDS: &str = "the order was updated after a customer changed its delivery address and payment method so please \
                     review this request before noon tomorrow because our warehouse needs two more days to prepare \
                     every item including spare parts invoices labels";

/// The size of a payload for which `requested` bytes were configured. It is never too small for the marker.
pub(super) fn size(content: Content, requested: usize) -> usize {
    let frame = match content {
        Content::Padding => 0,
        Content::Json => BEFORE_MARKER.len() + BEFORE_ITEMS.len() + BEFORE_NOTE.len() + END.len(),
    };
    requested.max(frame + marker::LEN)
}

/// Appends a payload of exactly [`size`] bytes.
pub(super) fn put(out: &mut Vec<u8>, content: Content, marker: &Marker, requested: usize) {
    match content {
        Content::Padding => marker.put(out, requested),
        Content::Json => put_document(out, marker, size(content, requested)),
    }
}

fn put_document(out: &mut Vec<u8>, marker: &Marker, size: usize) {
    let end = out.len() + size - END.len();
    let mut random = fastrand::Rng::with_seed(u64::from(marker.publisher) << 32 | u64::from(marker.seq));
    let words: Vec<&str> = WORDS.split(' ').collect();
    out.extend_from_slice(BEFORE_MARKER.as_bytes());
    marker.put(out, 0);
    out.extend_from_slice(BEFORE_ITEMS.as_bytes());
    for separator in std::iter::once("").chain(std::iter::repeat(",")) {
        let before = out.len();
        let text: Vec<&str> = (0..6).map(|_| words[random.usize(..words.len())]).collect();
        // Writing to a vector cannot fail.
        let _ = write!(
            out,
            r#"{separator}{{"id":"{:016x}","userId":{},"status":"{}","amount":{},"updatedAt":{},"text":"{}"}}"#,
            random.u64(..),
            random.u32(1..100_000),
            STATES[random.usize(..STATES.len())],
            random.u32(1..50_000),
            1_700_000_000_000 + random.u64(..86_400_000),
            text.join(" "),
        );
        if out.len() + BEFORE_NOTE.len() > end {
            out.truncate(before);
            break;
        }
    }
    out.extend_from_slice(BEFORE_NOTE.as_bytes());
    let missing = end - out.len();
    out.extend(WORDS.bytes().cycle().take(missing));
    out.extend_from_slice(END.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_valid_json_of_the_exact_size_and_holds_its_marker() {
        let marker = Marker { run: 1, publisher: 2, seq: 3, intended_ns: 4 };
        for requested in (0..400).chain([2048, 20_480]) {
            let mut out = Vec::new();
            put(&mut out, Content::Json, &marker, requested);
            assert_eq!(out.len(), size(Content::Json, requested));
            assert!(serde_json::from_slice::<serde_json::Value>(&out).unwrap().is_object());
            assert_eq!(marker::Finder::default().find(&out), Some(marker));
        }
    }
}
