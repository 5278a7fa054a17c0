//! A streaming msgpack reader. It supports the extensions of notepack 2.2, and the standard timestamps that notepack 3
//! writes for dates.
//!
//! Invariants:
//! - Tokens borrow from the input.
//! - A length or count that exceeds the remaining input is an error before the caller sees it.
//! - Every token consumes at least one byte, so reading always terminates.

use rmp::{Marker, decode};

use super::{MsgPackError, date::Date};

/// The extension type that notepack 2.2 uses for all its extensions.
pub(super) const NOTEPACK: u8 = 0;
/// The timestamp extension type: −1 in the msgpack specification.
pub(super) const TIMESTAMP: u8 = 0xFF;

/// A scalar value, or the header of an array or map.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token<'a> {
    /// `nil`, and JavaScript's `undefined`.
    Nil,
    Bool(bool),
    Unsigned(u64),
    /// A negative integer.
    Signed(i64),
    Float(f64),
    Text(&'a str),
    /// `bin`, and JavaScript's `ArrayBuffer`.
    Binary(&'a [u8]),
    Date(Date),
    /// An array header with the number of values that follow.
    Array(u64),
    /// A map header with the number of key-value pairs that follow.
    Map(u64),
}

/// A map key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key<'a> {
    Text(&'a str),
    /// An integer key. `i128` holds every msgpack integer.
    Number(i128),
}

/// Reads tokens from the front of a slice.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a [u8]) -> Reader<'a> {
        Reader { rest: input }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next token.
    pub(super) fn token(&mut self) -> Result<Token<'a>, MsgPackError> {
        let marker = Marker::from_u8(*self.rest.first().ok_or(MsgPackError::Truncated)?);
        let rest = &mut self.rest;
        match marker {
            Marker::Null => complete(decode::read_nil(rest)).map(|()| Token::Nil),
            Marker::True | Marker::False => complete(decode::read_bool(rest)).map(Token::Bool),
            Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
                complete(decode::read_int(rest)).map(Token::Unsigned)
            }
            Marker::FixNeg(_) | Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 => {
                let value = complete(decode::read_int(rest))?;
                Ok(u64::try_from(value).map_or(Token::Signed(value), Token::Unsigned))
            }
            Marker::F32 => complete(decode::read_f32(rest)).map(|value| Token::Float(value.into())),
            Marker::F64 => complete(decode::read_f64(rest)).map(Token::Float),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                let length = complete(decode::read_str_len(rest))?;
                str::from_utf8(self.take(length)?).map(Token::Text).map_err(|_| MsgPackError::Utf8)
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
                let length = complete(decode::read_bin_len(rest))?;
                self.take(length).map(Token::Binary)
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                let count = complete(decode::read_array_len(rest))?.into();
                self.check_remaining(count).map(|()| Token::Array(count))
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                let count = complete(decode::read_map_len(rest))?.into();
                self.check_remaining(2 * count).map(|()| Token::Map(count))
            }
            Marker::Ext8 | Marker::Ext16 | Marker::Ext32 => self.extension(false),
            Marker::FixExt1 | Marker::FixExt2 | Marker::FixExt4 | Marker::FixExt8 | Marker::FixExt16 => {
                self.extension(true)
            }
            Marker::Reserved => Err(MsgPackError::UnknownFormat),
        }
    }

    /// The key of the next entry of a map.
    pub(super) fn key(&mut self) -> Result<Key<'a>, MsgPackError> {
        let token = self.token()?;
        if let Token::Text(text) = token {
            Ok(Key::Text(text))
        } else if let Token::Unsigned(number) = token {
            Ok(Key::Number(number.into()))
        } else if let Token::Signed(number) = token {
            Ok(Key::Number(number.into()))
        } else {
            Err(MsgPackError::BadKey)
        }
    }

    /// Skips one complete value of any depth, without recursion.
    pub(super) fn skip(&mut self) -> Result<(), MsgPackError> {
        let mut values = 1_u64;
        while values > 0 {
            // Each count was checked against the remaining input, so the sum cannot overflow.
            let token = self.token()?;
            if let Token::Array(count) = token {
                values += count;
            } else if let Token::Map(count) = token {
                values += 2 * count;
            }
            values -= 1;
        }
        Ok(())
    }

    /// Fails unless the remaining input is long enough for that many values.
    fn check_remaining(&self, values: u64) -> Result<(), MsgPackError> {
        if values <= self.rest.len() as u64 { Ok(()) } else { Err(MsgPackError::Truncated) }
    }

    /// Reads a msgpack extension value. The notepack encoder writes `undefined` and dates in the fixed-size extension
    /// formats (`is_fixed`), and an `ArrayBuffer` in the variable-size ones.
    fn extension(&mut self, is_fixed: bool) -> Result<Token<'a>, MsgPackError> {
        let head = complete(decode::read_ext_meta(&mut self.rest))?;
        match (head.typeid.cast_unsigned(), self.take(head.size)?) {
            (NOTEPACK, data) if !is_fixed => Ok(Token::Binary(data)),
            (NOTEPACK, [_]) => Ok(Token::Nil),
            (NOTEPACK, &[a, b, c, d, e, f, g, h]) => {
                Ok(Token::Date(Date::Notepack(i64::from_be_bytes([a, b, c, d, e, f, g, h]))))
            }
            (TIMESTAMP, data) => timestamp(data),
            (kind, _) => Err(MsgPackError::UnknownExtension { kind }),
        }
    }

    fn take(&mut self, length: u32) -> Result<&'a [u8], MsgPackError> {
        self.rest.split_off(..length as usize).ok_or(MsgPackError::Truncated)
    }
}

/// Maps any read error to `Truncated`. The caller has already checked the value's type byte, so the read can fail only
/// at the end of the input.
fn complete<T, E>(read: Result<T, E>) -> Result<T, MsgPackError> {
    read.map_err(|_| MsgPackError::Truncated)
}

/// Decodes a timestamp extension: 32-bit seconds; or 30-bit nanoseconds and 34-bit seconds; or 32-bit nanoseconds and
/// 64-bit seconds.
fn timestamp(data: &[u8]) -> Result<Token<'static>, MsgPackError> {
    let number = |bytes: &[u8]| bytes.iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
    let (seconds, nanoseconds) = match data.len() {
        4 => (number(data).cast_signed(), 0),
        8 => ((number(data) & ((1 << 34) - 1)).cast_signed(), number(data) >> 34),
        12 => (number(&data[4..]).cast_signed(), number(&data[..4])),
        _ => return Err(MsgPackError::UnknownExtension { kind: TIMESTAMP }),
    };
    Ok(Token::Date(Date::Timestamp { seconds, nanoseconds: u32::try_from(nanoseconds).unwrap_or(u32::MAX) }))
}
