//! Removes credentials from what a server sends, which may repeat a password or a token.

use serde_json::Value;

use crate::client::encode_value;
use crate::scenario::journey::is_secret_key;

/// The length of an excerpt in bytes.
const EXCERPT_BYTES: usize = 400;
/// This many bytes from the start of a secret are replaced anywhere. A shorter secret is replaced only as a whole word.
const PREFIX_BYTES: usize = 8;

/// The start of `text`, with `{name}` for each `(name, value)` of `secrets`, also in its forms for JSON and URLs.
pub(super) fn excerpt(text: &str, secrets: &[(&str, &str)]) -> String {
    let mut forms = Vec::new();
    for (name, value) in secrets.iter().filter(|(_, value)| !value.is_empty()) {
        let json = Value::from(*value).to_string();
        let encoded = [(*value).to_owned(), json[1..json.len() - 1].to_owned(), encode_value(value)];
        forms.extend(encoded.map(|form| (*name, form)));
    }
    let (mut out, mut rest) = (String::new(), text);
    while let Some(letter) = rest.chars().next() {
        if out.len() >= EXCERPT_BYTES {
            return out + "…";
        }
        let starts_word = !out.ends_with(char::is_alphanumeric);
        match forms.iter().filter_map(|(name, form)| Some((secret_length(rest, form, starts_word)?, *name))).max() {
            Some((length, name)) => {
                out.extend(["{", name, "}"]);
                rest = &rest[length..];
            }
            None => {
                out.push(if letter.is_control() { ' ' } else { letter });
                rest = &rest[letter.len_utf8()..];
            }
        }
    }
    out
}

/// Hides the strings whose keys name a credential.
pub(super) fn mask_keys(value: &mut Value) {
    value.as_array_mut().into_iter().flatten().for_each(mask_keys);
    for (key, inner) in value.as_object_mut().into_iter().flatten() {
        if inner.is_string() && is_secret_key(key) {
            *inner = "…".into();
        }
        mask_keys(inner);
    }
}

/// All strings in a value.
pub(super) fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(entries) => entries.values().flat_map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

/// How many bytes at the start of `text` reveal `secret`, if any do.
fn secret_length(text: &str, secret: &str, starts_word: bool) -> Option<usize> {
    let common = text.chars().zip(secret.chars()).take_while(|(one, other)| one == other);
    let length: usize = common.map(|(letter, _)| letter.len_utf8()).sum();
    let is_word = starts_word && length == secret.len() && !text[length..].starts_with(char::is_alphanumeric);
    (is_word || length >= PREFIX_BYTES).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_replaced_when_it_is_encoded_or_cut_off() {
        let secrets = [("name", "a"), ("password", "a&\"b"), ("token", "0123456789abcdef")];
        let shown = excerpt(r#"bad a: a&\"b a%26%22b x0123456789"#, &secrets);
        assert_eq!(shown, "bad {name}: {password} {password} x{token}");
    }
}
