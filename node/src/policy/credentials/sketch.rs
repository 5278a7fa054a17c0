//! Names the cookies that have changed, from six bytes about the earlier ones.
//!
//! Each cookie has a hash `n` of its name and a hash `v` of its text. A sketch holds the sums of `v`, `v·n` and `v·n²`,
//! modulo a prime. Equal cookies cancel in the difference `d` of two sketches. If only the cookie `a` differs,
//! `d₁ = a·d₀` and `d₂ = a·d₁`. If `a` and `b` differ, `d₂ + a·b·d₀ = (a + b)·d₁`. This is how a Reed-Solomon code
//! locates errors.
//!
//! Invariant: a sketch only explains a refusal, and never decides one.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::net::cookies::name;

const PRIME: u64 = 65_521;
/// With more names, too many pairs would fit by chance.
pub(super) const NAMES_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sketch([u16; 3]);

impl Sketch {
    pub(super) fn of(pairs: &[&[u8]]) -> Sketch {
        Sketch(pairs.iter().fold([0; 3], |sums, pair| {
            let (n, v) = (hash(name(pair)), hash(pair));
            std::array::from_fn(|at| reduce(u64::from(sums[at]) + [v, v * n, v * n * n][at]))
        }))
    }

    /// Masks the sums with a secret key. The equations still hold for two sketches with the same key.
    pub(super) fn masked(self, key: u64) -> Sketch {
        let factor = 1 + (key >> 48) % (PRIME - 1);
        Sketch(std::array::from_fn(|at| reduce(u64::from(self.0[at]) * factor + ((key >> (16 * at)) & 0xffff))))
    }

    /// The one or two of `names` that account for the whole difference. Empty if there are no such names.
    pub(super) fn changed<'a>(self, other: Sketch, names: &[&'a [u8]]) -> Vec<&'a [u8]> {
        let [d0, d1, d2] = [0, 1, 2].map(|at| (u64::from(self.0[at]) + 2 * PRIME - u64::from(other.0[at])) % PRIME);
        let names = || names.iter().map(|name| (*name, hash(name))).filter(|_| self != other);
        if let Some((name, _)) = names().find(|(_, a)| d1 == a * d0 % PRIME && d2 == a * d1 % PRIME) {
            return vec![name];
        }
        let mut pairs = names().flat_map(|a| names().filter(move |b| a.0 < b.0).map(move |b| (a, b)));
        let pair = pairs.find(|((_, a), (_, b))| (d2 + a * b * d0) % PRIME == (a + b) * d1 % PRIME);
        pair.map(|((first, _), (second, _))| vec![first, second]).unwrap_or_default()
    }
}

fn hash(bytes: &[u8]) -> u64 {
    1 + xxh3_64(bytes) % (PRIME - 1)
}

fn reduce(number: u64) -> u16 {
    u16::try_from(number % PRIME).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_or_two_changed_cookies_are_named_and_no_other_is_blamed() {
        let pairs = |text: &'static str| Vec::from_iter(text.split(' ').map(str::as_bytes));
        let sketch = |text| Sketch::of(&pairs(text)).masked(0x1234_5678_9abc_def0);
        for (after, changed) in [
            ("a=1 b=2 c=1 d=1", "b"),
            ("d=2 b=1 c=1 a=2", "a d"),
            ("a=1 b=1 c=1 d=1 new=1", "new"),
            ("a=2 b=2 c=2 d=1", ""),
            ("a=1 b=1 c=1", ""),
            ("a=1 b=1 c=1 d=1", ""),
        ] {
            let names = Vec::from_iter(pairs(after).into_iter().map(name));
            assert_eq!(sketch("a=1 b=1 c=1 d=1").changed(sketch(after), &names).join(&b' '), changed.as_bytes());
        }
    }
}
