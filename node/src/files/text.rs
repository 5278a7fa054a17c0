//! Turns the bytes of a text file into text.

use std::borrow::Cow;

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes for `>`.
///
/// # Errors
/// The bytes are not valid in their encoding, or contain a NUL. The message gives the line number, but none of the
/// content.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    let Some(at) = text.find(|c| c == '\0' || (has_errors && c == char::REPLACEMENT_CHARACTER)) else {
        return Ok(text);
    };
    Err(format!("line {} is not {} text; save the file as UTF-8", text[..at].split('\n').count(), encoding.name()))
}
