//! Decodes the bytes of schemas 2 and 3. All integers are big-endian.
//!
//! - A block is `version u8 | len u32 | crc u32 | sections`. Its checksum also covers its number.
//! - A section is `slot u16 | room_len u16 | count u16 | crc u32 | room`, followed by `count` times
//!   `n u64 | time_ms u64 | len u32 | crc u32 | body`. Each checksum continues from the one before, and the first from
//!   the block's. A section without records forgets its room; with an empty room, its slot.
//! - A journal entry is `turn u64 | after u64 | len u32 | crc u32 | block`.
//!
//! Invariant: decoding accepts any bytes and never panics.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    Record,
    checkpoint::Rows,
    codec::{Input, checksum, to_usize},
    schema,
    write::Write,
};

pub(crate) const BLOCK_VERSION: u8 = 2;

/// The writes in block `number`; `None` if it is damaged.
pub(crate) fn block(number: u64, value: &[u8]) -> Option<Vec<Write>> {
    let mut input = Input::new(value);
    let [BLOCK_VERSION, len @ ..] = input.array::<5>()? else { return None };
    let seed = verify(&mut input, 0, &[&number.to_be_bytes(), &value[..5]].concat(), 0)?.0;
    if to_usize(u32::from_be_bytes(len)) != value.len() {
        return None;
    }
    let mut writes = Vec::new();
    while !input.rest().is_empty() {
        let head: [u8; 6] = input.array()?;
        let [slot, room_len, count] = [0, 2, 4].map(|at| u16::from_be_bytes([head[at], head[at + 1]]));
        let (mut crc, room) = verify(&mut input, seed, &head, room_len.into())?;
        let room = Bytes::copy_from_slice(room);
        if count == 0 {
            writes.push(Write::Forget(slot, room.clone()));
        }
        for _ in 0..count {
            let head = input.take(20)?;
            let mut fields = Input::new(head);
            let (n, time_ms) = (u64::from_be_bytes(fields.array()?), u64::from_be_bytes(fields.array()?));
            let body;
            (crc, body) = verify(&mut input, crc, head, to_usize(u32::from_be_bytes(fields.array()?)))?;
            writes.push(Write::Record(Record {
                slot,
                room: room.clone(),
                n,
                time_ms,
                body: Bytes::copy_from_slice(body),
            }));
        }
    }
    Some(writes)
}

/// Takes a checksum and `len` bytes, and returns both if the checksum continues `seed` over `head` and those bytes.
fn verify<'a>(input: &mut Input<'a>, seed: u32, head: &[u8], len: usize) -> Option<(u32, &'a [u8])> {
    let (crc, bytes) = (u32::from_be_bytes(input.array()?), input.take(len)?);
    (checksum(seed, &[head, bytes]) == crc).then_some((crc, bytes))
}

/// One of the two files that held the writes that were waiting for a slow disk.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The journal's sequence number; 0 if the file is empty. Of the two files, only the one with the higher number is
    /// valid.
    pub(crate) turn: u64,
    /// Batches of writes, each with the number of the last block written before the commit that it was waiting for.
    pub(crate) entries: Vec<(u64, Vec<Write>)>,
}

impl Journal {
    /// The entries up to the first that is incomplete or left over from an earlier turn.
    pub(crate) fn decode(bytes: &[u8]) -> Journal {
        let (mut input, mut journal) = (Input::new(bytes), Journal::default());
        while journal.read_entry(&mut input).is_some() {}
        journal
    }

    fn read_entry(&mut self, input: &mut Input<'_>) -> Option<()> {
        let head = input.take(20)?;
        let mut fields = Input::new(head);
        let (turn, after) = (u64::from_be_bytes(fields.array()?), u64::from_be_bytes(fields.array()?));
        let (_, value) = verify(input, 0, head, to_usize(u32::from_be_bytes(fields.array()?)))?;
        let writes = block(after, value).filter(|_| self.turn == 0 || self.turn == turn)?;
        self.turn = turn;
        self.entries.push((after, writes));
        Some(())
    }
}

/// The store's metadata, decoded from the `meta` tree.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) generation: u64,
    /// The last block at a clean stop.
    pub(crate) clean: Option<u64>,
    /// The last block that retention dropped.
    pub(crate) dropped: u64,
    pub(crate) meta: BTreeMap<u16, Bytes>,
    pub(crate) trimmed: BTreeMap<u16, u64>,
}

impl Ledger {
    /// Decodes the rows; `None` if a row is unknown or malformed.
    pub(crate) fn decode(rows: &Rows) -> Option<Ledger> {
        let mut ledger = Ledger::default();
        for (key, value) in rows {
            let number = || value[..].try_into().ok().map(u64::from_be_bytes);
            match &key[..] {
                schema::KEY => {}
                b"generation" => ledger.generation = number()?,
                b"clean" => ledger.clean = Some(number()?),
                b"dropped" => ledger.dropped = number()?,
                [b'm', 0, high, low] => {
                    ledger.meta.insert(u16::from_be_bytes([*high, *low]), value.clone().into());
                }
                [b't', 0, high, low] => drop(ledger.trimmed.insert(u16::from_be_bytes([*high, *low]), number()?)),
                _ => return None,
            }
        }
        Some(ledger)
    }
}

/// The count of syncs and the last synced block, from the seal that covers the rows of the ledger.
pub(crate) fn seal(seal: &[u8], ledger: &Rows) -> Option<(u64, u64)> {
    let mut input = Input::new(seal);
    let (syncs, last_block, crc) = (input.array()?, input.array()?, input.array()?);
    let expected = ledger.iter().fold(checksum(0, &[&syncs, &last_block]), |crc, (key, value)| {
        checksum(crc, &[&key.len().to_be_bytes(), &value.len().to_be_bytes(), key, value])
    });
    (u32::from_be_bytes(crc) == expected).then(|| (u64::from_be_bytes(syncs), u64::from_be_bytes(last_block)))
}
