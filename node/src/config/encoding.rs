//! Turns the bytes of a configuration file into text, whichever editor or shell wrote them.
//!
//! Invariant: decoding keeps every line on its line number, so that positions in messages match the editor's.

use crate::files::key_file::BOM;

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes when output is redirected with `>`.
///
/// # Errors
/// The reason why the bytes are in neither encoding.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0, ..] | [_, 0, ..] => {
            return Err("it is binary, or UTF-16 without a byte order mark; save it as UTF-8".into());
        }
        _ => utf8(bytes.strip_prefix(BOM).unwrap_or(bytes))?,
    };
    // TOML allows LF and CRLF, but not a CR alone.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        format!("line {line} is not UTF-8; save the file as UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|text| rest.is_empty() && !text.contains('\0'));
    text.ok_or_else(|| "it is not valid UTF-16; save it as UTF-8".to_owned())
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
