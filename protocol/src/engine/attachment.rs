//! Decodes the base64 of a binary message, in every form that common encoders write.
//!
//! Invariant: text that decodes here gives the same bytes on the reference server. That server also skips any other
//! character and ignores data after padding. Such text is an error here, because bytes would be lost silently.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bytes::Bytes;

use super::PacketError;

/// The standard alphabet with optional padding. Unused bits of the last character may have any value.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// Decodes either alphabet, with any padding and white space. The official Android client ends each line of 76
/// characters, and the last one, with a line feed.
pub(super) fn decode(text: &str) -> Result<Bytes, PacketError> {
    let data = BASE64.decode(text).or_else(|_| BASE64.decode(normalize(text)));
    data.map(Bytes::from).map_err(|_| PacketError::Base64)
}

/// Converts to the standard alphabet, without white space and padding.
fn normalize(text: &str) -> Vec<u8> {
    let unpadded = text.trim_end_matches(|c: char| c == '=' || c.is_ascii_whitespace());
    let standard = |byte| match byte {
        b'-' => b'+',
        b'_' => b'/',
        _ => byte,
    };
    unpadded.bytes().filter(|byte| !byte.is_ascii_whitespace()).map(standard).collect()
}
