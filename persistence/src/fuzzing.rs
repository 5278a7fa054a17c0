//! Fuzz targets for the on-disk formats. This module is compiled only for `cargo xtask fuzz`.
//!
//! Each target checks that any input is rejected or decoded without a panic. It also runs the input with corrected
//! checksums, to reach the code after the checksum test. Values in the current format must round-trip.

use crate::{
    checkpoint::{Checkpoint, Rows, Run},
    codec::{Input, checksum},
    frame,
    index::Index,
    legacy::format::{self, Journal, Ledger},
};

const BLOCK: u64 = 7;

/// Decodes `data` as a segment log and as the payload of one frame, and applies the frames to an index.
///
/// # Panics
/// The decoder or the index violated an invariant.
pub fn segment(data: &[u8]) {
    let len = u32::try_from(data.len()).unwrap_or(u32::MAX);
    let framed = [&len.to_be_bytes(), &checksum(0, &[data]).to_be_bytes(), data].concat();
    let mut index = Index::new(&Checkpoint::default(), 1);
    for frame in frame::decode(data).chain(frame::decode(&framed)) {
        let encoded = frame::encode(frame.number, &frame.items);
        assert!(frame::decode(&encoded).map(|again| again.items).eq([frame.items.clone()]));
        index.apply(1, encoded.len() as u64, &frame.items);
    }
    let live =
        index.slots().iter().flat_map(|slot| slot.entries().ascending(0, None).map(|it| slot.header(&it).size()));
    assert_eq!(live.sum::<u64>(), index.segments().totals().live_bytes);
    let (checkpoint, _) = index.checkpoint(Run::default());
    assert_eq!(Checkpoint::from_rows(&checkpoint.to_rows()), Some(checkpoint));
}

/// Rows of sled, laid out as `(length u8, key, length u8, value)*`, read as a catalog and as the metadata of schema 3.
///
/// # Panics
/// A decoder broke an invariant.
pub fn ledger(data: &[u8]) {
    let mut input = Input::new(data);
    let mut field = || input.array().and_then(|[len]| input.take(len.into())).map(<[u8]>::to_vec);
    let rows: Rows = std::iter::from_fn(|| field().zip(field())).collect();
    if let Some(ledger) = Ledger::decode(&rows) {
        assert!(ledger.meta.len() + ledger.trimmed.len() <= rows.len());
    }
    if let Some(written) = Checkpoint::from_rows(&rows).map(|checkpoint| checkpoint.to_rows()) {
        assert_eq!(Checkpoint::from_rows(&written).map(|again| again.to_rows()), Some(written));
    }
}

/// Decodes `data` as a schema 3 block, both unchanged and with corrected checksums.
///
/// # Panics
/// The decoder violated an invariant.
pub fn block(data: &[u8]) {
    let mut repaired = data.to_vec();
    repair(&mut repaired);
    for value in [data, &repaired] {
        if let Some(writes) = format::block(BLOCK, value) {
            assert!(
                writes.iter().filter_map(|write| write.message()).map(|it| it.body.len()).sum::<usize>() < value.len()
            );
            assert!(format::block(BLOCK + 1, value).is_none(), "a block is valid under its own number only");
        }
    }
}

/// Decodes `data` as a schema 3 journal, both unchanged and repaired into one valid entry.
///
/// # Panics
/// The decoder violated an invariant.
pub fn journal(data: &[u8]) {
    let mut repaired = data.to_vec();
    repair_entry(&mut repaired);
    for file in [data, &repaired] {
        let (whole, cut) = (Journal::decode(file), Journal::decode(&file[..file.len().saturating_sub(1)]));
        assert!(
            (cut.entries.len()..=cut.entries.len() + 1).contains(&whole.entries.len()),
            "truncating one byte loses at most one entry"
        );
    }
}

fn repair_entry(file: &mut [u8]) -> Option<()> {
    let (head, block) = file.split_at_mut_checked(24)?;
    repair(block);
    head[8..16].copy_from_slice(&BLOCK.to_be_bytes());
    head[16..20].copy_from_slice(&u32::try_from(block.len()).ok()?.to_be_bytes());
    let crc = checksum(0, &[&head[..20], block]);
    head[20..].copy_from_slice(&crc.to_be_bytes());
    Some(())
}

/// Corrects the version, the length and every checksum of a block, as far as the lengths in it make sense.
fn repair(value: &mut [u8]) -> Option<()> {
    let len = u32::try_from(value.len()).ok()?;
    *value.first_mut()? = format::BLOCK_VERSION;
    value.get_mut(1..5)?.copy_from_slice(&len.to_be_bytes());
    let block_crc = put(value, checksum(0, &[&BLOCK.to_be_bytes()]), 0, 5, 0)?;
    let mut at = 9;
    while at < value.len() {
        let (room_len, count) = (usize::from(word(value, at + 2)?), word(value, at + 4)?);
        let mut seed = put(value, block_crc, at, 6, room_len)?;
        at += 10 + room_len;
        for _ in 0..count {
            let body_len = usize::try_from(u32::from_be_bytes(*value.get(at + 16..)?.first_chunk()?)).ok()?;
            seed = put(value, seed, at, 20, body_len)?;
            at += 24 + body_len;
        }
    }
    Some(())
}

/// Writes the checksum of the `head` bytes at `at` and of the `len` bytes that follow the checksum.
fn put(value: &mut [u8], seed: u32, at: usize, head: usize, len: usize) -> Option<u32> {
    let body = at.checked_add(head + 4)?;
    let crc = checksum(seed, &[value.get(at..at + head)?, value.get(body..body.checked_add(len)?)?]);
    value.get_mut(at + head..body)?.copy_from_slice(&crc.to_be_bytes());
    Some(crc)
}

fn word(value: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*value.get(at..)?.first_chunk()?))
}
