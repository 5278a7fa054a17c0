//! Parses user-supplied durations and text files. Ambiguous input is rejected.

use std::io;
use std::path::Path;
use std::time::Duration;

/// The UTF-8 byte order mark.
pub(crate) const BOM: &str = "\u{feff}";

/// Parses a duration such as `30s` or `1h 30min`, in any letter case.
///
/// # Errors
/// The text is not a duration, or uses the unit `M`, which `humantime` would read as months.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("`{text}`: the unit M is ambiguous; write m or min for minutes"));
    }
    humantime::parse_duration(&text.trim().to_lowercase()).map_err(|error| format!("`{text}`: {error}"))
}

/// Reads a UTF-8 file, strips its byte order mark and normalizes line endings to `\n`.
///
/// # Errors
/// The file cannot be read or is not UTF-8.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    let encoded_as = |name| io::Error::new(io::ErrorKind::InvalidData, format!("it is {name}; save it as UTF-8"));
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") || bytes.iter().take(2).any(|byte| *byte == 0) {
        return Err(encoded_as("saved as UTF-16"));
    }
    let text = String::from_utf8(bytes).map_err(|_| encoded_as("not UTF-8 text"))?;
    Ok(normalize(&text))
}

/// Decodes text that a spreadsheet has saved, and normalizes it as [`read_text`] does. Also returns whether the encoding
/// is a guess: what is neither UTF-8 nor UTF-16 is read as Windows-1252.
pub(crate) fn decode_spreadsheet(bytes: &[u8]) -> Result<(String, bool), &'static str> {
    /// The characters from 0x80 to 0x9f. The others have the same numbers in Unicode.
    const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16(&units).map_err(|_| "it is not valid UTF-16; save it as UTF-8")
    };
    let windows = |byte: &u8| {
        byte.checked_sub(0x80).and_then(|at| WINDOWS_1252.chars().nth(at.into())).unwrap_or(char::from(*byte))
    };
    let (text, is_guess) = match (bytes, std::str::from_utf8(bytes)) {
        ([b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..], _) => return Err("it is a workbook; save it as CSV"),
        ([0xff, 0xfe, ..] | [_, 0, ..], _) => (utf16(u16::from_le_bytes)?, false),
        ([0xfe, 0xff, ..] | [0, ..], _) => (utf16(u16::from_be_bytes)?, false),
        (_, Ok(text)) => (text.to_owned(), false),
        (_, Err(_)) => (bytes.iter().map(windows).collect(), true),
    };
    Ok((normalize(&text), is_guess))
}

fn normalize(text: &str) -> String {
    text.trim_start_matches(BOM).replace("\r\n", "\n").replace('\r', "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encodings_of_spreadsheets_are_decoded() {
        for (bytes, is_guess) in
            [("\u{feff}é€\r\n".as_bytes(), false), (b"\xff\xfe\xe9\0\xac\x20\n\0", false), (b"\xe9\x80\r", true)]
        {
            assert_eq!(decode_spreadsheet(bytes), Ok(("é€\n".to_owned(), is_guess)));
        }
    }

    #[test]
    fn units_may_be_capitals_but_m_is_never_a_month() {
        for text in ["90s", " 90 S ", "1MIN 30SEC", "90000MS"] {
            assert_eq!(duration(text), Ok(Duration::from_secs(90)), "{text}");
        }
        for text in ["1M", "1 M", "1M30s", "1H30M"] {
            assert!(duration(text).unwrap_err().contains("minutes"), "{text}");
        }
    }

    #[test]
    fn a_file_from_another_system_reads_the_same_or_names_its_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read_text(file.path()).unwrap_or_else(|error| error.to_string())
        };
        assert_eq!(read("\u{feff}a\r\nb\rc\n".as_bytes()), "a\nb\nc\n");
        assert!(read(b"\xff\xfea\0").contains("UTF-16") && read(b"a\0b\0").contains("UTF-16"));
    }
}
