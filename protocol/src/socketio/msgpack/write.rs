//! Writes msgpack values in their shortest encoding, as notepack does.
//!
//! Every call appends one complete scalar or container header. Data of 2^32 bytes or more cannot be represented and is
//! written as nil.

use rmp::encode;

use super::{
    date::Date,
    read::{NOTEPACK, TIMESTAMP},
};

pub(super) fn nil(out: &mut Vec<u8>) {
    let Ok(()) = encode::write_nil(out);
}

pub(super) fn bool(out: &mut Vec<u8>, value: bool) {
    let Ok(()) = encode::write_bool(out, value);
}

/// Appends a string.
pub(super) fn text(out: &mut Vec<u8>, text: &str) {
    let Ok(_) = u32::try_from(text.len()) else { return nil(out) };
    let Ok(()) = encode::write_str(out, text);
}

/// Appends a `bin`.
pub(super) fn binary(out: &mut Vec<u8>, data: &[u8]) {
    let Ok(_) = u32::try_from(data.len()) else { return nil(out) };
    let Ok(()) = encode::write_bin(out, data);
}

/// Appends a date in the msgpack extension that it came from: notepack's, or the standard timestamp.
pub(super) fn date(out: &mut Vec<u8>, date: Date) {
    let mut extension = |kind: u8, data: &[u8]| {
        let Ok(_) = encode::write_ext_meta(out, u32::try_from(data.len()).unwrap_or_default(), kind.cast_signed());
        out.extend_from_slice(data);
    };
    match date {
        Date::Notepack(milliseconds) => extension(NOTEPACK, &milliseconds.to_be_bytes()),
        Date::Timestamp { seconds, nanoseconds } if (0..1 << 34).contains(&seconds) => {
            let packed = u64::from(nanoseconds) << 34 | seconds.cast_unsigned();
            extension(TIMESTAMP, &packed.to_be_bytes()[if packed >> 32 == 0 { 4 } else { 0 }..]);
        }
        Date::Timestamp { seconds, nanoseconds } => {
            extension(TIMESTAMP, &[&nanoseconds.to_be_bytes()[..], &seconds.to_be_bytes()].concat());
        }
    }
}

/// Appends the head of an array; that many values must follow.
pub(super) fn array(out: &mut Vec<u8>, count: u32) {
    let Ok(_) = encode::write_array_len(out, count);
}

/// Appends the head of a map; that many pairs of values must follow.
pub(super) fn map(out: &mut Vec<u8>, count: u32) {
    let Ok(_) = encode::write_map_len(out, count);
}

/// Appends a JSON number: as an integer if it is written as one and fits in 64 bits, otherwise as a float. Any other
/// text becomes nil.
pub(super) fn number(out: &mut Vec<u8>, text: &str) {
    if let Ok(value) = text.parse() {
        unsigned(out, value);
    } else if let Some(value) = text.parse().ok().filter(|value: &i64| *value < 0) {
        let Ok(_) = encode::write_sint(out, value);
    } else if let (Ok(value), true) = (text.parse(), text.starts_with(|c: char| c == '-' || c.is_ascii_digit())) {
        let Ok(()) = encode::write_f64(out, value);
    } else {
        nil(out);
    }
}

/// Appends a non-negative integer.
pub(super) fn unsigned(out: &mut Vec<u8>, value: u64) {
    let Ok(_) = encode::write_uint(out, value);
}
