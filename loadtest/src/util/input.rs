//! Parses user-supplied durations and text files. Ambiguous input is rejected.

use std::io;
use std::path::Path;
use std::time::Duration;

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

/// Reads a file in UTF-8, or in UTF-16 with a byte order mark, and normalizes line endings to `\n`.
///
/// # Errors
/// The file cannot be read, is invalid, or holds a NUL, which no text does.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(&bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let Some(at) = text.find(|c| c == '\0' || (has_errors && c == char::REPLACEMENT_CHARACTER)) else {
        return Ok(text);
    };
    let (line, name) = (text[..at].split('\n').count(), encoding.name());
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("line {line} is not {name} text; save the file as UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn other_encodings_and_line_endings_are_normalized_or_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read_text(file.path()).unwrap_or_else(|error| error.to_string())
        };
        assert_eq!(read("\u{feff}a\r\nb\rc\n".as_bytes()), "a\nb\nc\n");
        assert_eq!(read(b"\xff\xfe\xe9\0\xac\x20\n\0"), "é€\n");
        assert!(read(b"a\r\xe9\x80").starts_with("line 2 is not UTF-8 text"));
        assert!(read(b"a\0b\0").starts_with("line 1 is not UTF-8 text"));
    }
}
