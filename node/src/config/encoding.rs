//! Turns the bytes of a configuration file into text, whichever editor or shell wrote them.
//!
//! Invariant: decoding keeps every line on its line number, so that positions in messages match the editor's.

use crate::files::text;

/// Decodes a file, and turns a CR alone, which TOML does not allow, into a line end.
///
/// # Errors
/// The reason why the bytes are not text.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    Ok(text::decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns a hint if a line that failed to parse as TOML has an invisible character, or a look-alike of a quote or a
/// space.
pub(super) fn lookalike(line: &str) -> Option<String> {
    line.chars().find_map(|character| {
        let (what, remedy) = match character {
            '\u{2018}'..='\u{201f}' | '«' | '»' => ("a typographic quote", "write \" instead"),
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => ("an invisible character", "remove it"),
            _ if character.is_whitespace() && !character.is_ascii() => ("a special space", "write a plain space"),
            _ => return None,
        };
        Some(format!("the line has {what}, U+{:04X}: {remedy}", u32::from(character)))
    })
}
