//! The `generation` file: the number of the last run, kept outside the store.
//!
//! It keeps generations rising when the store is lost, and reveals a store that was replaced by an older copy.
//!
//! Invariant: the file is `<number> <crc32 in hex>`. A number without a valid checksum may have a flipped digit, so it
//! never causes the quarantine of a store that has a generation, and never moves the generation far ahead of the clock.

use crate::{codec::checksum, error::Fault};

/// How far a number without a checksum may be ahead of the clock and still count.
const UNCHECKED_LEAD_MS: u64 = 60_000;

/// The parsed content of the generation file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GenerationFile {
    /// The file is missing or damaged.
    Absent,
    /// A number without a checksum, as written by schema 3.
    Unchecked(u64),
    Checked(u64),
}

impl GenerationFile {
    pub(crate) fn parse(text: &str) -> GenerationFile {
        match text.split_whitespace().next().and_then(|number| number.parse().ok()) {
            Some(number) if text.trim() == format(number).trim() => GenerationFile::Checked(number),
            Some(number) if text.trim() == number.to_string() => GenerationFile::Unchecked(number),
            Some(_) | None => GenerationFile::Absent,
        }
    }

    /// The generation for a new run. `stored` is the generation in the store, or 0 if the store is empty or unreadable.
    pub(crate) fn next(self, stored: u64, now_ms: u64) -> u64 {
        let recorded = match self {
            GenerationFile::Checked(recorded) => recorded,
            GenerationFile::Unchecked(recorded)
                if stored == 0 && recorded <= now_ms.saturating_add(UNCHECKED_LEAD_MS) =>
            {
                recorded
            }
            GenerationFile::Unchecked(_) | GenerationFile::Absent => 0,
        };
        recorded.max(stored).saturating_add(1).max(now_ms)
    }

    /// Fails if a store with the generation `stored` is older than the last run.
    pub(crate) fn check(self, stored: u64) -> Result<(), Fault> {
        match self {
            GenerationFile::Checked(recorded) if stored < recorded => {
                Err(Fault::Damaged(format!("it went back from generation {recorded} to {stored}")))
            }
            GenerationFile::Unchecked(1..) if stored == 0 => Err(Fault::Damaged("it has lost its content".to_owned())),
            GenerationFile::Checked(_) | GenerationFile::Unchecked(_) | GenerationFile::Absent => Ok(()),
        }
    }
}

/// Formats the content of the generation file.
pub(crate) fn format(generation: u64) -> String {
    format!("{generation} {:08x}\n", checksum(0, &[&generation.to_be_bytes()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_790_000_000_000;

    #[test]
    fn no_flipped_bit_changes_the_number() {
        let text = format(NOW);
        assert_eq!(GenerationFile::parse(&text), GenerationFile::Checked(NOW));
        for bit in 0..text.len() * 8 {
            let mut flipped = text.clone().into_bytes();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let recorded = GenerationFile::parse(&String::from_utf8_lossy(&flipped));
            assert!(matches!(recorded, GenerationFile::Absent | GenerationFile::Checked(NOW)), "{recorded:?}");
        }
    }

    #[test]
    fn a_number_without_a_checksum_counts_only_if_it_is_plausible_and_the_store_is_lost() {
        let (near, far) =
            (GenerationFile::parse(&format!("{}\n", NOW + 500)), GenerationFile::parse("9790000000000\n"));
        assert_eq!((near.next(0, NOW), near.next(NOW - 9, NOW)), (NOW + 501, NOW));
        assert_eq!((far.next(0, NOW), far.next(NOW + 7, NOW)), (NOW, NOW + 8));
        assert!(far.check(NOW).is_ok() && near.check(0).is_err());
        assert!(GenerationFile::Checked(NOW + 1).check(NOW).is_err());
    }
}
