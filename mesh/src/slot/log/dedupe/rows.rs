//! A sorted table of numbers that takes a few bytes for each row, because a node remembers millions of publishes.
//!
//! Invariants:
//! - Rows are sorted by their first number, the key, and each key occurs once.
//! - A chunk holds at least one row. Each number is encoded as its difference from the same column of the previous row.

/// The number of rows in a full chunk. It bounds the cost of a lookup, which decodes one chunk.
const CHUNK_ROWS: usize = 64;

#[derive(Debug)]
struct Chunk<const N: usize> {
    bytes: Vec<u8>,
    count: usize,
    last: [u64; N],
}

impl<const N: usize> Chunk<N> {
    fn of(rows: &[[u64; N]]) -> Chunk<N> {
        let mut chunk = Chunk { bytes: Vec::new(), count: 0, last: [0; N] };
        rows.iter().for_each(|row| chunk.push(*row));
        chunk.bytes.shrink_to_fit();
        chunk
    }

    fn push(&mut self, row: [u64; N]) {
        for (number, above) in row.into_iter().zip(self.last) {
            let difference = number.wrapping_sub(above).cast_signed();
            let mut rest = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
            while rest >= 0x80 {
                self.bytes.push(rest.to_le_bytes()[0] | 0x80);
                rest >>= 7;
            }
            self.bytes.push(rest.to_le_bytes()[0]);
        }
        (self.last, self.count) = (row, self.count + 1);
        if self.count == CHUNK_ROWS {
            // Copy to an exact allocation, so that the allocator gets the whole oversized buffer back.
            self.bytes = self.bytes.as_slice().to_vec();
        }
    }

    fn iter(&self) -> impl Iterator<Item = [u64; N]> {
        let (mut bytes, mut row) = (self.bytes.iter(), [0_u64; N]);
        (0..self.count).map(move |_| {
            for number in &mut row {
                let mut coded = 0;
                for (shift, byte) in (0..64).step_by(7).zip(bytes.by_ref()) {
                    coded |= u64::from(byte & 0x7f) << shift;
                    if *byte < 0x80 {
                        break;
                    }
                }
                *number = number.wrapping_add((coded >> 1) ^ (coded & 1).wrapping_neg());
            }
            row
        })
    }
}

/// A compact table of rows of `N` numbers, sorted by the first number (the key). Inserting is cheapest in key order.
#[derive(Debug, Default)]
pub(super) struct Rows<const N: usize> {
    chunks: Vec<Chunk<N>>,
    len: usize,
}

impl<const N: usize> Rows<N> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, key: u64) -> Option<[u64; N]> {
        let chunk = self.chunks.get(self.chunk_of(key))?;
        chunk.iter().find(|row| row[0] >= key).filter(|row| row[0] == key)
    }

    /// Adds a row, or replaces the row that has the same key (its first number).
    pub(super) fn insert(&mut self, row: [u64; N]) {
        let at = self.chunk_of(row[0]);
        if let Some(chunk) = self.chunks.get(at) {
            let mut rows = Vec::from_iter(chunk.iter());
            self.len -= rows.len();
            match rows.binary_search_by_key(&row[0], |it| it[0]) {
                Ok(found) => rows[found] = row,
                Err(place) => rows.insert(place, row),
            }
            self.len += rows.len();
            let per_chunk = rows.len().div_ceil(rows.len().div_ceil(CHUNK_ROWS));
            self.chunks.splice(at..=at, rows.chunks(per_chunk).map(Chunk::of));
            return;
        }
        self.len += 1;
        if let Some(chunk) = self.chunks.last_mut().filter(|chunk| chunk.count < CHUNK_ROWS) {
            return chunk.push(row);
        }
        // Grow by exactly one, because most tables have only a few chunks, and `push` would double the capacity.
        self.chunks.reserve_exact(1);
        self.chunks.push(Chunk::of(&[row]));
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&[u64; N]) -> bool) {
        let mut kept = Vec::new();
        self.chunks.retain_mut(|chunk| {
            kept.clear();
            kept.extend(chunk.iter().filter(&mut keeps));
            if kept.len() < chunk.count {
                self.len -= chunk.count - kept.len();
                *chunk = Chunk::of(&kept);
            }
            !kept.is_empty()
        });
        self.chunks.shrink_to_fit();
    }

    /// Removes the first chunk if at least `count` rows follow it.
    pub(super) fn trim_towards(&mut self, count: usize) {
        if self.chunks.first().is_some_and(|first| self.len - first.count >= count) {
            self.len -= self.chunks.remove(0).count;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = [u64; N]> {
        self.chunks.iter().flat_map(Chunk::iter)
    }

    pub(super) fn memory(&self) -> usize {
        let coded: usize = self.chunks.iter().map(|chunk| chunk.bytes.capacity()).sum();
        coded + self.chunks.capacity() * size_of::<Chunk<N>>()
    }

    /// The index of the first chunk whose last key is at least `key`, or the number of chunks if there is none.
    fn chunk_of(&self, key: u64) -> usize {
        if self.chunks.last().is_none_or(|chunk| chunk.last[0] < key) {
            return self.chunks.len();
        }
        self.chunks.partition_point(|chunk| chunk.last[0] < key)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_behave_like_a_sorted_map(
            batches in prop::collection::vec((prop::collection::vec((0..400_u64, any::<u64>()), 0..200), 2..9_u64), 1..6),
        ) {
            let (mut rows, mut model) = (Rows::<2>::default(), BTreeMap::new());
            for (batch, divisor) in batches {
                rows.retain(|[key, _]| !key.is_multiple_of(divisor));
                model.retain(|key: &u64, _| !key.is_multiple_of(divisor));
                for (key, value) in batch {
                    rows.insert([key, value]);
                    model.insert(key, value);
                }
                prop_assert_eq!(rows.len(), model.len());
                prop_assert!(rows.iter().eq(model.iter().map(|(key, value)| [*key, *value])));
                prop_assert!((0..401).all(|key| rows.get(key).map(|row| row[1]) == model.get(&key).copied()));
            }
        }
    }
}
