//! The revocation list. It revokes unexpired tokens by token id, by user or for all users.
//!
//! Invariants:
//! - Merging is commutative and idempotent, so nodes that exchange their entries converge.
//! - An entry is removed when all tokens that it covers have expired.
//! - The total size is bounded. At the bound, new entries are refused and existing ones are kept.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::BadToken;
use crate::auth::identity::Identity;

/// The maximum size of all entries as JSON, the form in which they are replicated. It holds about 50,000 entries.
const BYTES_MAX: usize = 4 << 20;

/// The tokens that a revocation applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RevocationScope {
    /// The token with this id (`jti`).
    Token(String),
    /// All tokens of this user (`sub`).
    User(String),
    Everybody,
}

/// The time range of a revocation, in Unix seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// Tokens issued before this time are revoked.
    pub(crate) issued_before: u64,
    /// The time by which all affected tokens have expired.
    pub(crate) until: u64,
}

/// One revocation, in the form that is replicated and saved to disk.
pub(crate) type Entry = (RevocationScope, Span);

#[derive(Debug, Default)]
pub(crate) struct Revoked {
    entries: HashMap<RevocationScope, Span>,
    bytes: usize,
    digest: u64,
}

impl Revoked {
    /// The name of the replicated set.
    pub(crate) const KIND: &str = "revoked";

    /// Merges an entry and returns whether that changed the list. `None` if the list is full.
    pub(crate) fn add(&mut self, (scope, span): Entry) -> Option<bool> {
        let known = self.entries.get(&scope).copied();
        let before = known.unwrap_or_default();
        let after =
            Span { issued_before: before.issued_before.max(span.issued_before), until: before.until.max(span.until) };
        if known == Some(after) {
            return Some(false);
        }
        let size = json(&scope, after).len();
        if known.is_none() && self.bytes + size > BYTES_MAX {
            return None;
        }
        self.update_totals(&scope, known, Some(after));
        self.entries.insert(scope, after);
        Some(true)
    }

    /// Removes the entries whose tokens have all expired. Returns whether there were any.
    pub(crate) fn remove_expired(&mut self, now: u64) -> bool {
        let expired = self.entries.iter().filter(|(_, span)| span.until <= now);
        let expired: Vec<Entry> = expired.map(|(scope, span)| (scope.clone(), *span)).collect();
        for (scope, span) in &expired {
            self.update_totals(scope, Some(*span), None);
            self.entries.remove(scope);
        }
        !expired.is_empty()
    }

    fn update_totals(&mut self, scope: &RevocationScope, before: Option<Span>, after: Option<Span>) {
        for (span, is_new) in [(before, false), (after, true)] {
            let Some(json) = span.map(|span| json(scope, span)) else { continue };
            self.digest ^= xxh3_64(json.as_bytes());
            self.bytes = if is_new { self.bytes + json.len() } else { self.bytes.saturating_sub(json.len()) };
        }
    }

    /// Fails if the identity's token was revoked.
    pub(crate) fn check(&self, identity: &Identity) -> Result<(), BadToken> {
        let Some(grant) = identity.grant.as_deref().filter(|_| !self.entries.is_empty()) else { return Ok(()) };
        let token = grant.token.as_ref().map(|token| RevocationScope::Token(token.clone()));
        if token.is_some_and(|token| self.entries.contains_key(&token)) {
            return Err(BadToken::Revoked);
        }
        let user = identity.name().map(|user| RevocationScope::User(user.to_owned()));
        let spans = user.iter().chain([&RevocationScope::Everybody]).filter_map(|scope| self.entries.get(scope));
        match (spans.map(|span| span.issued_before).max(), grant.issued_at) {
            (None, _) => Ok(()),
            (Some(before), Some(at)) if at >= before => Ok(()),
            (Some(_), Some(_)) => Err(BadToken::Revoked),
            (Some(_), None) => Err(BadToken::Undated),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Entry> {
        self.entries.iter().map(|(scope, span)| (scope.clone(), *span))
    }

    /// An order-independent hash of the entries, which nodes compare to detect differences.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }
}

fn json(scope: &RevocationScope, span: Span) -> String {
    // Serializing strings and numbers cannot fail.
    serde_json::to_string(&(scope, span)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::auth::identity::Grant;

    fn client(user: &str, token: &str, issued_at: Option<u64>) -> Identity {
        let grant = Grant {
            expires_at: 1_000,
            issued_at,
            token: Some(token.to_owned()),
            rooms: Box::default(),
            capabilities: Box::default(),
        };
        Identity { grant: Some(Arc::new(grant)), ..Identity::user(user.to_owned()) }
    }

    fn span(issued_before: u64, until: u64) -> Span {
        Span { issued_before, until }
    }

    #[test]
    fn a_token_is_revoked_by_its_name_its_user_or_its_age() {
        let mut revoked = Revoked::default();
        let checked = |revoked: &Revoked, user, token, at| revoked.check(&client(user, token, at));
        assert_eq!(checked(&revoked, "ann", "a", Some(1)), Ok(()));
        revoked.add((RevocationScope::Token("a".into()), span(0, 50))).unwrap();
        revoked.add((RevocationScope::User("bob".into()), span(10, 50))).unwrap();
        assert_eq!(checked(&revoked, "ann", "a", Some(1)), Err(BadToken::Revoked));
        assert_eq!(checked(&revoked, "ann", "b", None), Ok(()));
        assert_eq!(checked(&revoked, "bob", "b", Some(9)), Err(BadToken::Revoked));
        assert_eq!(checked(&revoked, "bob", "b", Some(10)), Ok(()), "issued after the revocation");
        assert_eq!(checked(&revoked, "bob", "b", None), Err(BadToken::Undated));
        revoked.add((RevocationScope::Everybody, span(20, 60))).unwrap();
        assert_eq!(checked(&revoked, "ann", "b", Some(19)), Err(BadToken::Revoked));
        assert_eq!(revoked.check(&Identity::user("bob")), Ok(()), "an identity without a token cannot be revoked");
        assert!(revoked.remove_expired(50) && !revoked.remove_expired(50));
        assert_eq!(checked(&revoked, "ann", "a", Some(20)), Ok(()));
        assert!(revoked.remove_expired(60) && (revoked.bytes, revoked.digest()) == (0, 0));
    }

    #[test]
    fn the_list_is_bounded_and_never_evicts() {
        let mut revoked = Revoked::default();
        let name = |n: usize| RevocationScope::Token(format!("{n:01000}"));
        let added = (0..).take_while(|n| revoked.add((name(*n), span(0, 9))).is_some()).count();
        assert!((3_500..=BYTES_MAX / 1_000).contains(&added), "{added}");
        assert_eq!(revoked.add((name(0), span(0, 9))), Some(false));
        assert_eq!(revoked.add((RevocationScope::Everybody, span(1, 9))), Some(true), "a small entry still fits");
    }

    proptest! {
        #[test]
        fn lists_converge_regardless_of_order_and_repeats(
            said in proptest::collection::vec((0..4_u8, 0..9_u64, 0..9_u64), 0..12), seed in any::<usize>(),
        ) {
            let entry = |&(scope, issued_before, until): &(u8, u64, u64)| {
                let scope = if scope == 0 { RevocationScope::Everybody } else { RevocationScope::User(scope.to_string()) };
                (scope, span(issued_before, until))
            };
            let [mut one, mut other] = [Revoked::default(), Revoked::default()];
            for said in &said {
                one.add(entry(said));
            }
            let start = seed.checked_rem(said.len()).unwrap_or(0);
            for said in said[start..].iter().rev().chain(&said).chain(&said[..start]) {
                other.add(entry(said));
            }
            prop_assert_eq!(one.digest(), other.digest());
            prop_assert_eq!(one.entries, other.entries);
        }
    }
}
