//! Reads files with keys and certificates in the forms in which editors and shells save them.
//!
//! Invariant: a secret key is never decoded as text, because it may be binary, and because the programs that share it
//! read bytes. No error contains a key.

use std::path::Path;

use crate::files::file_watch;

/// The UTF-8 byte order mark.
pub(crate) const BOM: &[u8] = b"\xef\xbb\xbf";

/// Returns the content without a UTF-8 byte order mark.
pub(crate) fn without_bom(content: &[u8]) -> &[u8] {
    content.strip_prefix(BOM).unwrap_or(content)
}

/// Reads a PEM file and normalizes its line ends and indentation. Binary content is returned unchanged.
///
/// # Errors
/// A sentence that names the file and the cause.
pub(crate) fn read_pem(path: &Path) -> Result<Vec<u8>, String> {
    let content = file_watch::read(path)?;
    if is_der(&content) {
        return Ok(content);
    }
    // Decode lossily, because the comments between PEM blocks may be in any encoding. An invalid byte within a block
    // still fails later, as bad base64.
    let (text, ..) = encoding_rs::UTF_8.decode(&content);
    // Keys that went through JSON or an environment variable have `\n` as two characters.
    let text = text.replace("\\r", "\r").replace("\\n", "\n");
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
    fn every_way_to_save_a_pem_file_reads_the_same() {
        let clean = "-----BEGIN X-----\nAAAA\n-----END X-----\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        let line_ends = ["\r\n", "\r", "\\n", " \n\n\t", " ", ""].map(|end| clean.replace('\n', end));
        for text in line_ends.into_iter().chain([format!("\u{feff}{clean}"), clean.trim().to_owned()]) {
            std::fs::write(file.path(), &text).unwrap();
            assert_eq!(read_pem(file.path()).unwrap(), clean.as_bytes(), "{text:?}");
        }
        let wide: Vec<u8> = format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [wide, [b"friendlyName: K\xf6ln\n", clean.as_bytes()].concat()] {
            std::fs::write(file.path(), &bytes).unwrap();
            assert!(read_pem(file.path()).unwrap().ends_with(clean.as_bytes()), "{bytes:?}");
        }
    }
}
