//! What one shard, one node or the whole cluster has of a room's users.
//!
//! Invariant: a page has the first users after its cursor. A user who is in the merged page is therefore in the page
//! of every part that has the user, and its number of sockets is exact.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{auth::identity::Identity, shard::room::UserSummary};

/// What a query needs of the users.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Count,
    Page { after: String, limit: usize },
}

/// One user of a page.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) sockets: u64,
    pub(crate) info: Option<String>,
    /// When `info` was set.
    named_us: u64,
}

/// Some of a room's members.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Part {
    sockets: u64,
    /// For a count: the sorted hashes of the users' names, each once.
    hashes: Vec<u64>,
    page: BTreeMap<String, Entry>,
}

impl Part {
    pub(crate) fn of_summary(UserSummary { sockets, hashes }: &UserSummary) -> Part {
        Part { sockets: *sockets, hashes: hashes.clone(), page: BTreeMap::new() }
    }

    /// The part of the sockets that have these identities.
    pub(crate) fn of<'a>(sockets: impl Iterator<Item = Option<&'a Identity>>, wanted: &Wanted) -> Part {
        let Wanted::Page { after, limit } = wanted else { return Part::of_summary(&summary(sockets)) };
        let mut first: BTreeMap<&str, (u64, &Identity)> = BTreeMap::new();
        for (user, identity) in sockets.flatten().filter_map(|identity| Some((identity.name()?, identity))) {
            let is_beyond = first.len() >= *limit && first.last_key_value().is_none_or(|(last, _)| user > *last);
            if user <= after.as_str() || is_beyond {
                continue;
            }
            let (sockets, newest) = first.entry(user).or_insert((0, identity));
            *sockets += 1;
            *newest = std::cmp::max_by_key(*newest, identity, |it| it.named_us);
            if first.len() > *limit {
                first.pop_last();
            }
        }
        let entry = |(user, (sockets, identity)): (&str, (u64, &Identity))| {
            let info = identity.public_info().map(|info| info.get().to_owned());
            (user.to_owned(), Entry { sockets, info, named_us: identity.named_us })
        };
        Part { page: first.into_iter().map(entry).collect(), ..Part::default() }
    }

    pub(crate) fn merge(mut parts: impl Iterator<Item = Part>, wanted: &Wanted) -> Part {
        let mut all = parts.next().unwrap_or_default();
        for Part { sockets, hashes, page } in parts {
            all.sockets = all.sockets.saturating_add(sockets);
            all.hashes = union(&all.hashes, &hashes);
            for (user, entry) in page {
                let known = all.page.entry(user).or_default();
                let sockets = known.sockets.saturating_add(entry.sockets);
                if entry.named_us >= known.named_us {
                    *known = entry;
                }
                known.sockets = sockets;
            }
        }
        if let Wanted::Page { limit, .. } = wanted {
            all.page = all.page.into_iter().take(*limit).collect();
        }
        all
    }

    pub(crate) fn sockets(&self) -> u64 {
        self.sockets
    }

    pub(crate) fn users(&self) -> usize {
        self.hashes.len()
    }

    pub(crate) fn into_page(self) -> impl Iterator<Item = (String, Entry)> {
        self.page.into_iter()
    }

    /// Layout, big-endian: `sockets u64 | count u64 | hash u64 * count | the page as JSON`.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(8 * self.hashes.len() + 32);
        [self.sockets, self.hashes.len() as u64].iter().chain(&self.hashes).for_each(|number| out.put_u64(*number));
        // Serializing strings and numbers cannot fail.
        out.extend(serde_json::to_vec(&self.page).unwrap_or_default());
        out.into()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Part> {
        let (sockets, count) = (bytes.try_get_u64().ok()?, usize::try_from(bytes.try_get_u64().ok()?).ok()?);
        let (hashes, page) = bytes.split_at_checked(count.checked_mul(8)?)?;
        let hashes = hashes.as_chunks().0.iter().map(|hash| u64::from_be_bytes(*hash)).collect();
        Some(Part { sockets, hashes, page: serde_json::from_slice(page).ok()? })
    }
}

pub(crate) fn summary<'a>(sockets: impl Iterator<Item = Option<&'a Identity>>) -> UserSummary {
    let mut summary = UserSummary::default();
    for identity in sockets {
        summary.sockets += 1;
        summary.hashes.extend(identity.and_then(Identity::name).map(|user| xxh3_64(user.as_bytes())));
    }
    summary.hashes.sort_unstable();
    summary.hashes.dedup();
    summary
}

/// Merges two sorted lists, and keeps a number that both have once.
fn union(left: &[u64], right: &[u64]) -> Vec<u64> {
    let (mut all, mut at_left, mut at_right) = (Vec::with_capacity(left.len() + right.len()), 0, 0);
    while let (Some(first), Some(second)) = (left.get(at_left), right.get(at_right)) {
        all.push(*first.min(second));
        at_left += usize::from(first <= second);
        at_right += usize::from(second <= first);
    }
    all.extend(left.iter().skip(at_left).chain(right.iter().skip(at_right)));
    all
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::value::RawValue;

    use super::*;

    /// User 0 stands for a socket without a user.
    fn identity((named_us, user): (u64, &u8)) -> Option<Identity> {
        let info = RawValue::from_string(named_us.to_string()).unwrap();
        (*user > 0).then(|| Identity { named_us, ..Identity::user(format!("{user:02}")).with_info(info) })
    }

    proptest! {
        #[test]
        fn any_split_of_the_sockets_gives_the_same_result(
            users in prop::collection::vec(0_u8..30, 0..80), size in 1_usize..30, after in 0_u8..30, limit in 1_usize..9,
        ) {
            let sockets: Vec<Option<Identity>> = (0..).zip(&users).map(identity).collect();
            let merged = |wanted: &Wanted| {
                let parts = sockets.chunks(size).map(|some| Part::of(some.iter().map(Option::as_ref), wanted));
                Part::merge(parts.map(|part| Part::decode(&part.encode()).unwrap()), wanted)
            };
            let mut expected: BTreeMap<String, Entry> = BTreeMap::new();
            for (named_us, user) in (0_u64..).zip(&users).filter(|(_, user)| **user > 0) {
                let entry = expected.entry(format!("{user:02}")).or_default();
                *entry = Entry { sockets: entry.sockets + 1, info: Some(named_us.to_string()), named_us };
            }
            let count = merged(&Wanted::Count);
            prop_assert_eq!((count.sockets(), count.users()), (users.len() as u64, expected.len()));
            let after = format!("{after:02}");
            let page: Vec<_> = expected.into_iter().filter(|(user, _)| *user > after).take(limit).collect();
            prop_assert_eq!(merged(&Wanted::Page { after, limit }).into_page().collect::<Vec<_>>(), page);
        }
    }

    #[test]
    fn a_count_of_hashes_beyond_the_bytes_is_refused() {
        assert_eq!(Part::decode(&[[0; 8], [0xff; 8]].concat()), None);
    }
}
