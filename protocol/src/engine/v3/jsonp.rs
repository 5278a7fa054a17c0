//! JSONP polling for old browsers: a poll response is a script, and a POST body is a URL-encoded form.
//!
//! Invariants: the script is always one call with one string argument, whatever the response contains. Reading a form
//! never fails.

use bytestring::ByteString;

/// The form field that holds the body.
const FIELD: &str = "d";

/// Wraps a poll response in a script that calls the page's numbered callback. Non-digits in `callback` are dropped.
pub fn script(callback: &str, answer: &str) -> String {
    let callback: String = callback.chars().filter(char::is_ascii_digit).collect();
    // Serializing a string cannot fail. U+2028 and U+2029 are valid in JSON strings but end a line in older JavaScript,
    // so they are escaped.
    let text = serde_json::to_string(answer).unwrap_or_default();
    let text = text.replace('\u{2028}', r"\u2028").replace('\u{2029}', r"\u2029");
    format!("___eio[{callback}]({text});")
}

/// Extracts the body from a form; empty if the field is missing.
pub(super) fn read(form: &[u8]) -> ByteString {
    let field = form_urlencoded::parse(form).find(|(name, _)| name == FIELD);
    field.map(|(_, text)| unescape(&text)).unwrap_or_default().into()
}

/// Reverses the client's escaping. Forms normalize line endings, so clients write a line feed as `\n` and a literal
/// `\n` as `\\n`.
fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("\\n") {
        match rest[..at].strip_suffix('\\') {
            Some(before) => {
                out.push_str(before);
                out.push_str("\\n");
            }
            None => {
                out.push_str(&rest[..at]);
                out.push('\n');
            }
        }
        rest = &rest[at + 2..];
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests;
