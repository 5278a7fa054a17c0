//! Reads files with keys and certificates in the forms in which editors and shells save them.
//!
//! A UTF-8 byte order mark is skipped. UTF-16, which PowerShell's `>` writes, is refused with an error that names the
//! encoding. No error contains a key.

use std::path::Path;

use crate::files::file_watch;

/// The UTF-8 byte order mark.
pub(crate) const BOM: &[u8] = b"\xef\xbb\xbf";

/// Returns the content of a file without its byte order mark.
///
/// # Errors
/// The content is UTF-16. The message continues a sentence that begins with the file's name.
pub(crate) fn without_bom(content: &[u8]) -> Result<&[u8], &'static str> {
    if is_utf16(content) {
        return Err("is saved as UTF-16; save it as UTF-8");
    }
    Ok(content.strip_prefix(BOM).unwrap_or(content))
}

/// Whether the content starts with ASCII text in UTF-16. A byte order mark alone is no proof, since a random secret may
/// begin with those bytes.
fn is_utf16(content: &[u8]) -> bool {
    const UNITS: usize = 8;
    let text = [b"\xff\xfe", b"\xfe\xff"].iter().find_map(|mark| content.strip_prefix(*mark)).unwrap_or(content);
    let Some(start) = text.get(..2 * UNITS) else { return false };
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    [(0, 1), (1, 0)].iter().any(|&(low, high)| start.chunks(2).all(|unit| is_text(unit[low]) && unit[high] == 0))
}

/// Reads a small text file, such as a set of keys.
///
/// # Errors
/// A sentence that names the file and the cause.
pub(crate) fn read_text(path: &Path) -> Result<Vec<u8>, String> {
    let content = file_watch::read(path)?;
    without_bom(&content).map(<[u8]>::to_vec).map_err(|why| format!("{} {why}", path.display()))
}

/// Reads a PEM file and normalizes its line ends and indentation. Binary content is returned unchanged.
///
/// # Errors
/// A sentence that names the file and the cause.
pub(crate) fn read_pem(path: &Path) -> Result<Vec<u8>, String> {
    let content = read_text(path)?;
    if is_der(&content) {
        return Ok(content);
    }
    // Keys that went through JSON or an environment variable have `\n` as two characters.
    let text = String::from_utf8_lossy(&content).replace("\\r", "\r").replace("\\n", "\n");
    // Concatenated files have a byte order mark in the middle.
    let lines = text.split(['\r', '\n']).map(|line| line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}'));
    Ok(lines
        .flat_map(split_at_markers)
        .filter(|line| !line.is_empty())
        .flat_map(|line| line.bytes().chain(*b"\n"))
        .collect())
}

/// Gives each `BEGIN` and `END` marker a line of its own. They share one if files without a last line break were joined,
/// or if a form or a shell has removed the line breaks. A line that starts with other text, such as a comment, is kept.
fn split_at_markers(line: &str) -> Vec<&str> {
    const DASHES: &str = "-----";
    let (mut parts, mut rest) = (Vec::new(), line.trim_matches(['"', '\'']));
    if !rest.starts_with(DASHES) {
        return vec![line];
    }
    while let Some(start) = rest.find(DASHES)
        && let Some(label) = rest[start + DASHES.len()..].find(DASHES)
    {
        let end = start + label + 2 * DASHES.len();
        parts.extend([rest[..start].trim(), &rest[start..end]]);
        rest = &rest[end..];
    }
    parts.push(rest.trim());
    parts
}

/// Whether the content is one DER sequence, as binary certificates, keys and PKCS #12 files are.
pub(crate) fn is_der(content: &[u8]) -> bool {
    // Text that starts with "0" (0x30) could parse as DER by chance, so also require a byte below 0x09, as DER tags
    // are.
    content.first() == Some(&0x30)
        && content.iter().any(|byte| *byte < 0x09)
        && yasna::parse_der(content, |reader| reader.read_der()).is_ok()
}

pub(crate) fn contains(content: &[u8], text: &str) -> bool {
    content.windows(text.len()).any(|window| window == text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_is_recognized_in_both_byte_orders_with_or_without_a_mark() {
        for text in ["a secret of some length", "\u{feff}a secret of some length"] {
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let content: Vec<u8> = text.encode_utf16().flat_map(order).collect();
                assert!(without_bom(&content).unwrap_err().contains("UTF-16"));
            }
        }
        let binary: Vec<u8> = [0xff, 0xfe].into_iter().chain(100..140).collect();
        assert_eq!(without_bom(&binary), Ok(&binary[..]));
    }

    #[test]
    fn every_way_to_save_a_pem_file_reads_the_same() {
        let clean = "-----BEGIN X-----\nAAAA\n-----END X-----\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        let line_ends = ["\r\n", "\r", "\\n", " \n\n\t", " ", ""].map(|end| clean.replace('\n', end));
        for text in line_ends.into_iter().chain([format!("\u{feff}{clean}"), clean.trim().to_owned()]) {
            std::fs::write(file.path(), &text).unwrap();
            assert_eq!(read_pem(file.path()).unwrap(), clean.as_bytes(), "{text:?}");
        }
    }
}
