//! Which tokens count no more although they have not ended: one by its name, those of a user, or those of everybody.
//!
//! Invariants:
//! - a value: nodes that told each other what they know hold the same, in whatever order and however often they did;
//! - an entry is forgotten when every token that it is about has ended. What all take is bounded; beyond that nothing is revoked,
//!   and nothing is forgotten either.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::BadToken;
use crate::state::auth::identity::Identity;

/// Bytes that all entries take as JSON, since that is how they travel: some fifty thousand.
const BYTES_MAX: usize = 4 << 20;

/// Whose tokens.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Whose {
    /// The one of this name (`jti`).
    Token(String),
    /// Those of this user (`sub`).
    User(String),
    Everybody,
}

/// Which of them, in Unix seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// Those that were issued earlier.
    pub(crate) issued_before: u64,
    /// The last of them has ended then.
    pub(crate) until: u64,
}

/// What is revoked, as nodes tell it and files keep it.
pub(crate) type Entry = (Whose, Span);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Revoked {
    entries: HashMap<Whose, Span>,
    bytes: usize,
    digest: u64,
}

impl Revoked {
    /// The name of the replicated set.
    pub(crate) const KIND: &str = "revoked";

    /// Adds an entry; whether it says anything new. `None` if there is no room for it.
    pub(crate) fn add(&mut self, (whose, span): Entry) -> Option<bool> {
        let known = self.entries.get(&whose).copied();
        let before = known.unwrap_or_default();
        let after =
            Span { issued_before: before.issued_before.max(span.issued_before), until: before.until.max(span.until) };
        if known == Some(after) {
            return Some(false);
        }
        let size = json(&whose, after).len();
        if known.is_none() && self.bytes + size > BYTES_MAX {
            return None;
        }
        self.note(&whose, known, Some(after));
        self.entries.insert(whose, after);
        Some(true)
    }

    /// Forgets what is about tokens that have ended; whether there was any.
    pub(crate) fn forget(&mut self, now: u64) -> bool {
        let ended = self.entries.iter().filter(|(_, span)| span.until <= now);
        let ended: Vec<Entry> = ended.map(|(whose, span)| (whose.clone(), *span)).collect();
        for (whose, span) in &ended {
            self.note(whose, Some(*span), None);
            self.entries.remove(whose);
        }
        !ended.is_empty()
    }

    fn note(&mut self, whose: &Whose, before: Option<Span>, after: Option<Span>) {
        for (span, is_new) in [(before, false), (after, true)] {
            let Some(json) = span.map(|span| json(whose, span)) else { continue };
            self.digest ^= xxh3_64(json.as_bytes());
            self.bytes = if is_new { self.bytes + json.len() } else { self.bytes.saturating_sub(json.len()) };
        }
    }

    /// Whether whoever a token names may still be that.
    pub(crate) fn judge(&self, identity: &Identity) -> Result<(), BadToken> {
        let Some(grant) = identity.grant.as_deref().filter(|_| !self.entries.is_empty()) else { return Ok(()) };
        let token = grant.token.as_ref().map(|token| Whose::Token(token.clone()));
        if token.is_some_and(|token| self.entries.contains_key(&token)) {
            return Err(BadToken::Revoked);
        }
        let user = identity.name().map(|user| Whose::User(user.to_owned()));
        let spans = user.iter().chain([&Whose::Everybody]).filter_map(|whose| self.entries.get(whose));
        match (spans.map(|span| span.issued_before).max(), grant.issued_at) {
            (None, _) => Ok(()),
            (Some(before), Some(at)) if at >= before => Ok(()),
            (Some(_), Some(_)) => Err(BadToken::Revoked),
            (Some(_), None) => Err(BadToken::Undated),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Entry> {
        self.entries.iter().map(|(whose, span)| (whose.clone(), *span))
    }

    /// The same for all who know the same.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }
}

fn json(whose: &Whose, span: Span) -> String {
    // Texts and numbers always serialise.
    serde_json::to_string(&(whose, span)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::state::auth::identity::Grant;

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
        let judged = |revoked: &Revoked, user, token, at| revoked.judge(&client(user, token, at));
        assert_eq!(judged(&revoked, "ann", "a", Some(1)), Ok(()));
        revoked.add((Whose::Token("a".into()), span(0, 50))).unwrap();
        revoked.add((Whose::User("bob".into()), span(10, 50))).unwrap();
        assert_eq!(judged(&revoked, "ann", "a", Some(1)), Err(BadToken::Revoked));
        assert_eq!(judged(&revoked, "ann", "b", None), Ok(()));
        assert_eq!(judged(&revoked, "bob", "b", Some(9)), Err(BadToken::Revoked));
        assert_eq!(judged(&revoked, "bob", "b", Some(10)), Ok(()), "issued since");
        assert_eq!(judged(&revoked, "bob", "b", None), Err(BadToken::Undated));
        revoked.add((Whose::Everybody, span(20, 60))).unwrap();
        assert_eq!(judged(&revoked, "ann", "b", Some(19)), Err(BadToken::Revoked));
        assert_eq!(revoked.judge(&Identity::user("bob")), Ok(()), "it came without a token");
        assert!(revoked.forget(50) && !revoked.forget(50));
        assert_eq!(judged(&revoked, "ann", "a", Some(20)), Ok(()));
        assert!(revoked.forget(60) && (revoked.bytes, revoked.digest()) == (0, 0));
    }

    #[test]
    fn what_is_remembered_is_bounded_and_nothing_of_it_is_given_up() {
        let mut revoked = Revoked::default();
        let name = |n: usize| Whose::Token(format!("{n:01000}"));
        let added = (0..).take_while(|n| revoked.add((name(*n), span(0, 9))).is_some()).count();
        assert!((3_500..=BYTES_MAX / 1_000).contains(&added), "{added}");
        assert_eq!(revoked.add((name(0), span(0, 9))), Some(false));
        assert_eq!(revoked.add((Whose::Everybody, span(1, 9))), Some(true), "what is small still fits");
    }

    proptest! {
        #[test]
        fn whoever_heard_the_same_knows_the_same(
            said in proptest::collection::vec((0..4_u8, 0..9_u64, 0..9_u64), 0..12), seed in any::<usize>(),
        ) {
            let entry = |&(whose, issued_before, until): &(u8, u64, u64)| {
                let whose = if whose == 0 { Whose::Everybody } else { Whose::User(whose.to_string()) };
                (whose, span(issued_before, until))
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
