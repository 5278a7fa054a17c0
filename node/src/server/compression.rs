//! Negotiates compression with a client: `permessage-deflate` (RFC 7692, 7.1) for a WebSocket, and gzip for a polling
//! response.
//!
//! Invariants:
//! - An offer that is invalid or cannot be honoured is declined, and the next one is considered. The handshake succeeds
//!   either way.
//! - Neither side keeps its compression context between messages.

use std::rc::Rc;

use bytes::Bytes;
use flate2::Crc;
use http::{HeaderMap, HeaderValue, Response, header};
use tokio::task::yield_now;

use super::{assets::accepts_gzip, replies, transport::Body};
use crate::shard::{
    Shard,
    transport::{deflate::Window, pieces::Pieces, poll_reply::PollReply},
};

/// A gzip header without a name or a time (RFC 1952, 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty DEFLATE block that ends the stream.
const FINAL_BLOCK: [u8; 2] = [3, 0];
/// The shard serves other clients each time that it has compressed this much of a response.
const GZIP_STEP_BYTES: usize = 128 * 1024;

/// A `permessage-deflate` offer that this node can accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Offer {
    window: Window,
    /// Whether the offer has `server_max_window_bits`, which the response must then have too.
    limits_window: bool,
}

impl Offer {
    /// The first acceptable offer of a WebSocket handshake.
    pub(super) fn select(headers: &HeaderMap) -> Option<Offer> {
        if headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).is_some_and(has_broken_deflate) {
            return None;
        }
        let lines = headers.get_all(header::SEC_WEBSOCKET_EXTENSIONS).into_iter().filter_map(|line| line.to_str().ok());
        lines.flat_map(|line| split_unquoted(line, ',')).find_map(Offer::parse)
    }

    /// The window of the messages that the node sends.
    pub(super) fn window(self) -> Window {
        self.window
    }

    /// Adds the header that accepts this offer.
    pub(super) fn accept(self, response: &mut HeaderMap) {
        let mut value = "permessage-deflate; server_no_context_takeover; client_no_context_takeover".to_owned();
        if self.limits_window {
            value += &format!("; server_max_window_bits={}", self.window.bits());
        }
        response.extend(HeaderValue::try_from(value).map(|value| (header::SEC_WEBSOCKET_EXTENSIONS, value)));
    }

    fn parse(extension: &str) -> Option<Offer> {
        let mut parameters = split_unquoted(extension, ';');
        parameters.next().filter(|name| name.eq_ignore_ascii_case("permessage-deflate"))?;
        let (mut offer, mut seen) = (Offer { window: Window::Full, limits_window: false }, Vec::new());
        for parameter in parameters {
            let (name, value) = parameter.split_once('=').map_or((parameter, None), |(name, bits)| (name, Some(bits)));
            let name = name.trim().to_ascii_lowercase();
            match (name.as_str(), value) {
                _ if seen.contains(&name) => return None,
                ("server_no_context_takeover" | "client_no_context_takeover" | "client_max_window_bits", None) => {}
                // The decompressor has the largest window, which suits any client.
                ("client_max_window_bits", Some(bits)) => _ = window_bits(bits)?,
                ("server_max_window_bits", Some(bits)) => {
                    offer = Offer { window: Window::at_most(window_bits(bits)?)?, limits_window: true };
                }
                _ => return None,
            }
            seen.push(name);
        }
        Some(offer)
    }
}

/// Whether a `User-Agent` is Safari 15.0 to 15.3, or any browser or web view on those versions of iOS. They offer
/// compression, and their connection fails when it is used.
fn has_broken_deflate(agent: &str) -> bool {
    let is_early = |major: &str| {
        let minor = agent.split_once(major).and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
        matches!(minor, Some("0" | "1" | "2" | "3"))
    };
    agent.contains("AppleWebKit/") && (is_early(" Version/15.") || is_early(" OS 15_"))
}

/// Parses a number from 8 to 15 without a leading zero, which may be quoted.
fn window_bits(value: &str) -> Option<u8> {
    let value = value.trim();
    let quoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
    let digits = quoted.map_or_else(|| value.to_owned(), |quoted| quoted.replace('\\', ""));
    (8..=15).find(|bits: &u8| bits.to_string() == digits)
}

/// Splits `text` at each `separator` outside a quoted string, and trims the parts.
fn split_unquoted(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut quoted, mut escaped) = (false, false);
    let is_separator = move |character: char| {
        let is_literal = std::mem::replace(&mut escaped, false);
        escaped = quoted && !is_literal && character == '\\';
        quoted ^= !is_literal && character == '"';
        !quoted && character == separator
    };
    text.split(is_separator).map(str::trim)
}

/// The size from which the response to a polling request is compressed, or `None` if it must not be.
pub(super) fn gzip_threshold(shard: &Shard, request: &HeaderMap) -> Option<usize> {
    let settings = shard.context().settings();
    let config = &settings.config;
    let configured = config.compression.threshold.bytes();
    let threshold = if config.has_application() && !config.is_set_by_operator("compression.enabled") {
        let adopted = config.http_options().compress_polls_from?;
        if config.is_set_by_operator("compression.threshold") { configured } else { adopted }
    } else {
        config.compression.enabled.then_some(configured)?
    };
    accepts_gzip(request).then_some(threshold)
}

/// Converts a polling reply to a response, which is compressed if its body has at least `threshold` bytes.
pub(super) async fn into_response(shard: &Rc<Shard>, reply: PollReply, threshold: Option<usize>) -> Response<Body> {
    let is_large = threshold.is_some_and(|threshold| reply.body().len() >= threshold);
    let compressed = if is_large { gzip(shard, reply.body()).await } else { None };
    let settings = shard.context().settings();
    let mut response = replies::into_response(&settings.config, reply);
    if let Some(compressed) = compressed {
        *response.body_mut() = compressed;
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        if !settings.config.has_application() {
            response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
    }
    response
}

/// Compresses a response body in the gzip format. Returns `None` if that does not make it smaller.
async fn gzip(shard: &Rc<Shard>, body: &Pieces) -> Option<Pieces> {
    let (mut out, mut crc, mut in_step) = (Pieces::new(Bytes::from_static(&GZIP_HEADER)), Crc::new(), 0);
    for piece in body.iter() {
        if in_step >= GZIP_STEP_BYTES {
            in_step = 0;
            yield_now().await;
        }
        in_step += piece.as_ref().len();
        crc.update(piece.as_ref());
        out.push(piece.deflated(|plain| {
            let mut deflated = Vec::new();
            shard.with(|gateway| gateway.deflater().deflate(plain, &mut deflated));
            deflated.into()
        }));
    }
    out.push(Bytes::from([&FINAL_BLOCK[..], &crc.sum().to_le_bytes(), &crc.amount().to_le_bytes()].concat()).into());
    (out.len() < body.len()).then_some(out)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ACCEPTED: &str = "permessage-deflate; server_no_context_takeover; client_no_context_takeover";

    /// The response to these header lines, without the part that every acceptance has.
    fn response(lines: &[&str]) -> Option<String> {
        let request = lines.iter().map(|line| (header::SEC_WEBSOCKET_EXTENSIONS, line.parse().unwrap())).collect();
        let mut response = HeaderMap::new();
        Offer::select(&request)?.accept(&mut response);
        Some(response[header::SEC_WEBSOCKET_EXTENSIONS].to_str().unwrap().strip_prefix(ACCEPTED).unwrap().to_owned())
    }

    #[test]
    fn a_valid_offer_is_accepted_with_a_window_that_it_allows() {
        for (parameters, expected) in [
            ("", ""),
            ("; client_max_window_bits", ""),
            (";client_max_window_bits=8 ; Server_No_Context_Takeover;client_no_context_takeover", ""),
            ("; server_max_window_bits=15", "; server_max_window_bits=15"),
            ("; server_max_window_bits = \"14\"", "; server_max_window_bits=9"),
            ("; server_max_window_bits=9", "; server_max_window_bits=9"),
        ] {
            assert_eq!(response(&[&format!("permessage-deflate{parameters}")]).as_deref(), Some(expected));
        }
    }

    #[test]
    fn an_invalid_offer_is_declined_and_the_next_is_considered() {
        let values = ["", "=", "=8", "=7", "=16", "=09", "=+9", "=x"];
        let others = ["", "x", "client_max_window_bits=16", "server_no_context_takeover=1"].map(str::to_owned);
        let repeated = ["client_max_window_bits; client_max_window_bits=10".to_owned()];
        for parameters in values.map(|it| format!("server_max_window_bits{it}")).iter().chain(&others).chain(&repeated)
        {
            let (offer, next) = (format!("permessage-deflate; {parameters}"), "permessage-deflate");
            assert_eq!(response(&[&offer]), None, "{offer}");
            assert_eq!(response(&[&format!("{offer}, {next}")]).as_deref(), Some(""), "{offer}");
            assert_eq!(response(&[&offer, next]).as_deref(), Some(""), "{offer}");
        }
    }

    #[test]
    fn other_extensions_and_their_quoted_values_are_ignored() {
        assert_eq!(response(&[]), None);
        assert_eq!(response(&["x-webkit-deflate-frame", r#"other; a="\", permessage-deflate, ""#]), None);
        assert!(response(&[r#"other; a=",\\", permessage-deflate"#]).is_some());
    }

    proptest! {
        #[test]
        fn no_header_gets_a_larger_window_than_it_allows(
            line in r#"(permessage-deflate|(server|client)_max_window_bits|[;,= "\\]|8|9|12){0,12}"#,
        ) {
            prop_assert!(response(&[&line]).is_none_or(|rest| rest.is_empty() || rest.ends_with("=9")));
        }
    }
}
