//! Makes text from clients and tokens safe to print: it cannot move the cursor, start a line or reverse the reading
//! order.

use std::fmt::{Display, Write as _};

/// Whether `c` is a control character, a line or paragraph separator, or a bidirectional override or isolate.
pub(crate) fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces control characters with `\uXXXX`.
pub(crate) fn printable(text: impl Display) -> String {
    let mut escaped = String::new();
    for c in text.to_string().chars() {
        if needs_escape(c) {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Like [`printable`], for JSON text. The result is JSON with the same value.
pub(crate) fn printable_json(json: impl Display) -> String {
    // In JSON, tabs and line breaks occur only between tokens, where an escape would be invalid, so they become spaces.
    printable(json.to_string().replace(['\t', '\r', '\n'], " "))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn control_characters_are_escaped_and_other_text_is_kept() {
        assert_eq!(printable("a\x1b[2J\n\u{9b}\u{202e}é😀"), r"a\u001b[2J\u000a\u009b\u202eé😀");
    }

    #[test]
    fn json_keeps_its_value() {
        let json = "{\t\"a\":\r\n\"\u{9b}\u{7f}\\n\"}";
        let printed = printable_json(json);
        assert!(!printed.contains(char::is_control), "{printed:?}");
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), serde_json::from_str::<Value>(json).unwrap());
    }
}
