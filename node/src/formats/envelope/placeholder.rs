//! Finds and replaces the placeholders in the JSON text of binary events, leaving the rest of the text unchanged.
//!
//! Invariant: the `protocol` crate decides what is a placeholder, by the same rules as clients. Text inside strings
//! never is one.

use protocol::socketio::{Placeholder, placeholders};

/// Copies `text`, which has this many attachments, to `out`, calling `put(num, out)` in place of every placeholder.
pub(super) fn replace(text: &str, attachments: usize, out: &mut String, mut put: impl FnMut(usize, &mut String)) {
    let mut copied = 0;
    for Placeholder { at, length, num } in placeholders(text, attachments).unwrap_or_default() {
        out.push_str(&text[copied..at]);
        put(num, out);
        copied = at + length;
    }
    out.push_str(&text[copied..]);
}

/// Whether the placeholders in `texts` refer to each attachment exactly once, as those of the stock client do. An
/// attachment with several references would be copied that often into history replies.
pub(crate) fn names_each_once<'a>(texts: impl Iterator<Item = &'a str>, attachments: usize) -> bool {
    let mut named = vec![false; attachments];
    for text in texts {
        let Ok(found) = placeholders(text, attachments) else { return false };
        for Placeholder { num, .. } in found {
            match named.get_mut(num) {
                Some(seen) if !*seen => *seen = true,
                Some(_) | None => return false,
            }
        }
    }
    named.iter().all(|seen| *seen)
}

/// Whether a client could parse part of this text as an attachment placeholder. It errs toward `true`: any Unicode
/// escape of a character in `_placeholder` counts, since clients do not normally escape letters.
pub(super) fn may_occur(text: &str) -> bool {
    text.contains("_placeholder") || text.match_indices("\\u").any(|(at, _)| is_part_of_the_key(text, at))
}

/// Whether the Unicode escape at `at` encodes a character of `_placeholder`.
fn is_part_of_the_key(text: &str, at: usize) -> bool {
    let code = text.get(at + 2..at + 6).and_then(|digits| u32::from_str_radix(digits, 16).ok());
    code.and_then(char::from_u32).is_some_and(|character| "_placeholder".contains(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(text: &str) -> String {
        let mut out = String::new();
        replace(text, 3, &mut out, |num, out| out.push_str(&format!("<{num}>")));
        out
    }

    #[test]
    fn only_the_placeholders_change() {
        let text = r#"[1,{"a":{"_placeholder":true,"num":0}},"{\"_placeholder\":true,\"num\":1}", { "num" : 2 , "_placeholder" : true }]"#;
        assert_eq!(replaced(text), r#"[1,{"a":<0>},"{\"_placeholder\":true,\"num\":1}", <2>]"#);
    }

    #[test]
    fn lookalikes_of_placeholders_are_unchanged() {
        for text in
            [r#"{"_placeholder":false,"num":0}"#, r#"{"_placeholder":1,"num":0}"#, r#"{"placeholder":true,"num":0}"#]
        {
            assert_eq!(replaced(text), text);
        }
    }

    /// Clients check only `_placeholder` and `num`, and ignore other keys. If a key is repeated, they use its last
    /// value.
    #[test]
    fn placeholders_are_recognized_as_clients_do() {
        let texts = [
            r#"{"_placeholder":true,"num":1,"x":{"_placeholder":true,"num":0}}"#,
            r#"{"_placeholder":true,"num":0,"num":1}"#,
            r#"{"\u005fplaceholder":true,"num":1}"#,
        ];
        for text in texts {
            assert_eq!(replaced(&format!("[{text},2]")), "[<1>,2]", "{text}");
        }
    }

    #[test]
    fn escapes_are_suspicious_only_where_they_spell_the_key() {
        for text in [r#"{"_placeholder":true}"#, r#"{"\u005fplaceholder":1}"#, r#"{"_placeholde\u0072":1}"#] {
            assert!(may_occur(text), "{text}");
        }
        for text in [r#""\u0000 \u001b \ud83d \u2028""#, r#""\\u""#, r#"{"placeholder":true}"#] {
            assert!(!may_occur(text), "{text}");
        }
    }

    #[test]
    fn every_attachment_is_named_once_or_the_event_is_refused() {
        let (zero, one) = (r#"{"_placeholder":true,"num":0}"#, r#"{"x":[{"_placeholder":true,"num":1}]}"#);
        assert!(names_each_once([zero, one].into_iter(), 2));
        assert!(names_each_once(["1"].into_iter(), 0));
        assert!(!names_each_once([zero, zero].into_iter(), 1), "twice");
        assert!(!names_each_once([zero].into_iter(), 2), "an attachment without a placeholder");
        assert!(!names_each_once([one].into_iter(), 1), "a number without an attachment");
        let more = r#"{"_placeholder":true,"num":0,"x":1}"#;
        assert!(!names_each_once([zero, more].into_iter(), 1), "twice, once with extra keys");
    }
}
