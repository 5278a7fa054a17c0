//! Converts a pickle of plain data (protocols 3 to 5) to JSON with attachments.
//!
//! A general reader expands shared references without a limit, so that a short pickle can take any amount of memory.
//!
//! Invariants:
//! - No opcode that names a class or calls a function is accepted.
//! - The output is bounded in size and depth, also for a value that contains itself.

use std::collections::HashMap;

use bytes::Bytes;
use serde_json::json;

const PROTO: u8 = 0x80;
const DEPTH_MAX: usize = 256;
const OPCODES_MAX: usize = 1 << 21;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("the pickle is malformed")]
    Malformed,
    #[error("the pickle holds an object; emit only None, bool, int, float, str, bytes, list, tuple and dict")]
    Object,
    #[error("the pickle is too large or too deep")]
    Limit,
}

type Result<T> = std::result::Result<T, Error>;

#[derive(Default)]
pub(super) struct Converted {
    /// Has Socket.IO's placeholder for each attachment.
    pub(super) json: String,
    pub(super) attachments: Vec<Bytes>,
    /// The outermost dict has a tuple under the key `data`.
    pub(super) data_is_tuple: bool,
}

/// A container holds the indexes of its items. Those of a dict are keys and values in turn.
enum Value<'a> {
    Literal(&'static str),
    Integer(i128),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    List(Vec<usize>),
    Tuple(Vec<usize>),
    Dict(Vec<usize>),
}

pub(super) fn is_pickle(payload: &[u8]) -> bool {
    payload.first() == Some(&PROTO)
}

pub(super) fn to_json(input: &[u8], bytes_max: usize) -> Result<Converted> {
    let mut machine = Machine { input, ..Machine::default() };
    let root = machine.run()?;
    let mut writer = Writer { values: &machine.values, out: Converted::default(), bytes_max };
    writer.write(root, 0)?;
    Ok(writer.out)
}

#[derive(Default)]
struct Machine<'a> {
    input: &'a [u8],
    values: Vec<Value<'a>>,
    stack: Vec<usize>,
    marks: Vec<usize>,
    memo: HashMap<usize, usize>,
}

impl<'a> Machine<'a> {
    /// Returns the index of the pickled value.
    fn run(&mut self) -> Result<usize> {
        for _ in 0..OPCODES_MAX {
            match self.take(1)?[0] {
                b'.' => return self.top(),
                PROTO => _ = self.take(1)?,
                // FRAME
                0x95 => _ = self.take(8)?,
                b'(' => self.marks.push(self.stack.len()),
                // MEMOIZE, BINPUT, LONG_BINPUT
                0x94 => self.remember(self.memo.len())?,
                b'q' => self.unsigned(1).and_then(|key| self.remember(key))?,
                b'r' => self.unsigned(4).and_then(|key| self.remember(key))?,
                // BINGET, LONG_BINGET
                b'h' => self.recall(1)?,
                b'j' => self.recall(4)?,
                // APPEND, SETITEM, APPENDS and SETITEMS
                b'a' => self.extend(Some(1))?,
                b's' => self.extend(Some(2))?,
                b'e' | b'u' => self.extend(None)?,
                opcode => {
                    let value = self.value(opcode)?;
                    self.stack.push(self.values.len());
                    self.values.push(value);
                }
            }
        }
        Err(Error::Limit)
    }

    fn value(&mut self, opcode: u8) -> Result<Value<'a>> {
        let text = |bytes| str::from_utf8(bytes).map(Value::Text).map_err(|_| Error::Malformed);
        Ok(match opcode {
            b'N' => Value::Literal("null"),
            0x88 => Value::Literal("true"),
            0x89 => Value::Literal("false"),
            b'K' => Value::Integer(self.unsigned(1)? as i128),
            b'M' => Value::Integer(self.unsigned(2)? as i128),
            b'J' => signed(self.take(4)?)?,
            0x8a => signed(self.counted(1)?)?,
            b'G' => Value::Float(f64::from_be_bytes(self.take(8)?.try_into().map_err(|_| Error::Malformed)?)),
            0x8c => text(self.counted(1)?)?,
            b'X' => text(self.counted(4)?)?,
            b'C' => Value::Bytes(self.counted(1)?),
            b'B' => Value::Bytes(self.counted(4)?),
            0x96 => Value::Bytes(self.counted(8)?),
            b']' => Value::List(Vec::new()),
            b'}' => Value::Dict(Vec::new()),
            b')' => Value::Tuple(Vec::new()),
            b't' => Value::Tuple(self.pop(None)?),
            0x85..=0x87 => Value::Tuple(self.pop(Some(usize::from(opcode - 0x84)))?),
            _ => return Err(Error::Object),
        })
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.input.split_off(..length).ok_or(Error::Malformed)
    }

    fn unsigned(&mut self, width: usize) -> Result<usize> {
        Ok(self.take(width)?.iter().rfold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    }

    /// Reads a length of `width` bytes, and that many bytes.
    fn counted(&mut self, width: usize) -> Result<&'a [u8]> {
        self.unsigned(width).and_then(|length| self.take(length))
    }

    fn top(&self) -> Result<usize> {
        self.stack.last().copied().ok_or(Error::Malformed)
    }

    /// Removes `count` items from the stack or, without a count, all since the last mark.
    fn pop(&mut self, count: Option<usize>) -> Result<Vec<usize>> {
        let start = count.map_or_else(|| self.marks.pop(), |count| self.stack.len().checked_sub(count));
        let start = start.filter(|start| *start <= self.stack.len()).ok_or(Error::Malformed)?;
        Ok(self.stack.drain(start..).collect())
    }

    fn extend(&mut self, count: Option<usize>) -> Result<()> {
        let (added, top) = (self.pop(count)?, self.top()?);
        let (Value::List(items) | Value::Dict(items)) = &mut self.values[top] else { return Err(Error::Malformed) };
        items.extend(added);
        Ok(())
    }

    fn remember(&mut self, key: usize) -> Result<()> {
        self.memo.insert(key, self.top()?);
        Ok(())
    }

    fn recall(&mut self, width: usize) -> Result<()> {
        let key = self.unsigned(width)?;
        self.stack.push(*self.memo.get(&key).ok_or(Error::Malformed)?);
        Ok(())
    }
}

/// An integer in two's complement, lowest byte first.
fn signed(bytes: &[u8]) -> Result<Value<'_>> {
    let mut wide = [if bytes.last().is_some_and(|byte| *byte >= 0x80) { 0xff } else { 0 }; 16];
    wide.get_mut(..bytes.len()).ok_or(Error::Limit)?.copy_from_slice(bytes);
    Ok(Value::Integer(i128::from_le_bytes(wide)))
}

struct Writer<'a> {
    values: &'a [Value<'a>],
    out: Converted,
    /// The limit of the JSON, which shrinks with each attachment.
    bytes_max: usize,
}

impl Writer<'_> {
    fn write(&mut self, index: usize, depth: usize) -> Result<()> {
        match &self.values[index] {
            _ if depth > DEPTH_MAX => Err(Error::Limit),
            Value::Literal(text) => self.put(text),
            Value::Integer(number) => self.put(&number.to_string()),
            Value::Float(number) => self.put(&json!(number).to_string()),
            Value::Text(text) => self.put(&json!(text).to_string()),
            Value::Bytes(bytes) => {
                self.bytes_max = self.bytes_max.saturating_sub(bytes.len());
                self.put(&json!({"_placeholder": true, "num": self.out.attachments.len()}).to_string())?;
                self.out.attachments.push(Bytes::copy_from_slice(bytes));
                Ok(())
            }
            Value::List(items) | Value::Tuple(items) => {
                self.put("[")?;
                for (at, item) in items.iter().enumerate() {
                    self.put(if at > 0 { "," } else { "" })?;
                    self.write(*item, depth + 1)?;
                }
                self.put("]")
            }
            Value::Dict(items) => self.write_dict(items, depth),
        }
    }

    fn write_dict(&mut self, items: &[usize], depth: usize) -> Result<()> {
        self.put("{")?;
        for (at, pair) in items.chunks(2).enumerate() {
            let &[key, value] = pair else { return Err(Error::Malformed) };
            let name = match &self.values[key] {
                Value::Text(text) | Value::Literal(text) => (*text).to_owned(),
                Value::Integer(number) => number.to_string(),
                Value::Float(number) => json!(number).to_string(),
                Value::Bytes(_) | Value::List(_) | Value::Tuple(_) | Value::Dict(_) => return Err(Error::Object),
            };
            self.out.data_is_tuple |= depth == 0 && name == "data" && matches!(self.values[value], Value::Tuple(_));
            self.put(&format!("{}{}:", if at > 0 { "," } else { "" }, json!(name)))?;
            self.write(value, depth + 1)?;
        }
        self.put("}")
    }

    fn put(&mut self, text: &str) -> Result<()> {
        self.out.json.push_str(text);
        if self.out.json.len() > self.bytes_max { Err(Error::Limit) } else { Ok(()) }
    }
}
