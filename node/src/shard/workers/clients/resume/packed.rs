//! The JSON of a handshake in less memory, because a node keeps one for each connection that can be resumed.
//!
//! Compact JSON escapes all control characters, so each of them is free to stand for one frequent string.

use serde_json::Value;

/// The strings that the control characters stand for, starting at U+0000.
const FREQUENT: [&str; 32] = [
    "address",
    "headers",
    "method",
    "protocol",
    "secure",
    "transport",
    "polling",
    "websocket",
    "accept",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "connection",
    "cookie",
    "origin",
    "referer",
    "sec-ch-ua-mobile",
    "sec-ch-ua-platform",
    "sec-fetch-dest",
    "sec-fetch-mode",
    "sec-fetch-site",
    "sec-websocket-extensions",
    "sec-websocket-key",
    "sec-websocket-version",
    "upgrade",
    "user-agent",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "keep-alive",
    "gzip, deflate, br, zstd",
    "permessage-deflate; client_max_window_bits",
];

pub(super) struct PackedHandshake(Box<str>);

impl PackedHandshake {
    pub(super) fn new(handshake: &Value) -> PackedHandshake {
        let json = handshake.to_string();
        let mut packed = String::with_capacity(json.len());
        for piece in json.split_inclusive('"') {
            let text = piece.strip_suffix('"');
            match (0_u8..).zip(&FREQUENT).find(|(_, frequent)| text == Some(frequent)) {
                Some((code, _)) => packed.push(code.into()),
                None => packed.push_str(piece),
            }
        }
        PackedHandshake(packed.as_str().into())
    }

    pub(super) fn unpack(&self) -> Value {
        let mut json = String::with_capacity(2 * self.0.len());
        for character in self.0.chars() {
            match FREQUENT.get(character as usize) {
                Some(frequent) => json.extend([frequent, "\""]),
                None => json.push(character),
            }
        }
        serde_json::from_str(&json).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn any_header_value_is_unpacked_unchanged() {
        let latin_1: String = (0..=u8::MAX).map(char::from).collect();
        let quoted = FREQUENT.map(|text| format!("\"{text}\"{text}"));
        let handshake = json!({ "headers": [FREQUENT, quoted], "url": latin_1, "address": "" });
        assert_eq!(PackedHandshake::new(&handshake).unpack(), handshake);
    }

    #[test]
    fn a_frequent_string_and_its_closing_quote_take_one_byte() {
        assert_eq!(&*PackedHandshake::new(&json!({ "address": "::1" })).0, "{\"\0:\"::1\"}");
    }
}
