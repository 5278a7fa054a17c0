//! Room name patterns: literal text, `*` for any text, and `{user}` for the name of the requesting user.
//!
//! Invariants: a user name is compared byte by byte and never interpreted. Matching takes at most pattern length times
//! name length steps, and does not allocate.

use std::cmp::Reverse;

const USER: &str = "{user}";

/// A compiled pattern.
#[derive(Debug)]
pub(crate) struct Pattern {
    /// The segments between the `*` wildcards.
    runs: Vec<Vec<Piece>>,
    /// The literal texts between wildcards and placeholders.
    texts: Vec<String>,
}

#[derive(Debug)]
enum Piece {
    Text(String),
    User,
}

/// The result of matching a room against a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// The room does not match the pattern.
    No,
    /// The room matches, with the requesting user in place of each `{user}`.
    Yes,
    /// The room has the pattern's shape, but names a different user.
    NamesAnother,
}

/// The specificity of a pattern: most literal bytes first, then most placeholders, then fewest wildcards.
pub(crate) type Rank = (usize, usize, Reverse<usize>);

impl Pattern {
    pub(crate) fn new(pattern: &str) -> Pattern {
        Pattern {
            runs: pattern.split('*').map(pieces).collect(),
            texts: pattern.replace(USER, "*").split('*').map(str::to_owned).collect(),
        }
    }

    /// A pattern that matches only this name, even if it contains `*` or `{user}`.
    pub(crate) fn literal(room: &str) -> Pattern {
        Pattern { runs: vec![vec![Piece::Text(room.to_owned())]], texts: vec![room.to_owned()] }
    }

    pub(crate) fn rank(&self) -> Rank {
        let text = self.texts.iter().map(String::len).sum();
        let (stars, wild) = (self.runs.len() - 1, self.texts.len() - 1);
        (text, wild - stars, Reverse(stars))
    }

    /// Matches a room for the requesting `user`.
    pub(crate) fn fit(&self, room: &str, user: Option<&str>) -> Fit {
        if !self.matches_shape(room) {
            return Fit::No;
        }
        if self.texts.len() == self.runs.len() || user.is_some_and(|user| self.matches_for_user(room, user)) {
            return Fit::Yes;
        }
        Fit::NamesAnother
    }

    /// Whether the room name matches the pattern when `{user}` is treated as `*`.
    pub(crate) fn matches_shape(&self, room: &str) -> bool {
        let Some((first, more)) = self.texts.split_first() else { return false };
        let Some(mut rest) = room.strip_prefix(first.as_str()) else { return false };
        let Some((last, between)) = more.split_last() else { return rest.is_empty() };
        for text in between {
            let Some((_, after)) = rest.split_once(text.as_str()) else { return false };
            rest = after;
        }
        rest.ends_with(last.as_str())
    }

    /// Whether the room matches with this user in place of every `{user}`.
    fn matches_for_user(&self, room: &str, user: &str) -> bool {
        let (room, user) = (room.as_bytes(), user.as_bytes());
        let Some((first, more)) = self.runs.split_first() else { return false };
        let Some(mut rest) = strip(room, first, user) else { return false };
        let Some((last, between)) = more.split_last() else { return rest.is_empty() };
        for run in between {
            let Some(after) = (0..=rest.len()).find_map(|at| strip(&rest[at..], run, user)) else { return false };
            rest = after;
        }
        let length = last.iter().map(|piece| piece.bytes(user).len()).sum();
        rest.len().checked_sub(length).is_some_and(|at| strip(&rest[at..], last, user).is_some())
    }
}

impl Piece {
    fn bytes<'a>(&'a self, user: &'a [u8]) -> &'a [u8] {
        match self {
            Piece::Text(text) => text.as_bytes(),
            Piece::User => user,
        }
    }
}

fn pieces(run: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    for (at, text) in run.split(USER).enumerate() {
        if at > 0 {
            pieces.push(Piece::User);
        }
        pieces.push(Piece::Text(text.to_owned()));
    }
    pieces
}

/// Strips `run` from the start of `room`; `None` if the room does not begin with it.
fn strip<'a>(room: &'a [u8], run: &[Piece], user: &[u8]) -> Option<&'a [u8]> {
    run.iter().try_fold(room, |rest, piece| rest.strip_prefix(piece.bytes(user)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn literals_wildcards_and_placeholders_match_as_documented() {
        let table = [
            ("a", "a", Fit::Yes),
            ("a", "ab", Fit::No),
            ("*", "", Fit::Yes),
            ("*", "anything", Fit::Yes),
            ("a*", "a", Fit::Yes),
            ("a*", "ba", Fit::No),
            ("*a", "ba", Fit::Yes),
            ("*a", "ab", Fit::No),
            ("a*a", "a", Fit::No),
            ("a*b*c", "axxbyyc", Fit::Yes),
            ("a*b*c", "acb", Fit::No),
            ("in:{user}", "in:ada", Fit::Yes),
            ("in:{user}", "in:bob", Fit::NamesAnother),
            ("in:{user}", "out:ada", Fit::No),
            ("in:{user}", "in:adam", Fit::NamesAnother),
            ("{user}", "ada", Fit::Yes),
            ("dm:{user}:*", "dm:ada:bob", Fit::Yes),
            ("dm:*:{user}", "dm:ada:bob", Fit::NamesAnother),
            ("{user}+{user}", "ada+ada", Fit::Yes),
            ("{user}+{user}", "ada+bob", Fit::NamesAnother),
            ("*{user}*", "xxadaxx", Fit::Yes),
            ("*{user}*", "xxadxx", Fit::NamesAnother),
            ("комната:*", "комната:1", Fit::Yes),
        ];
        for (pattern, room, fit) in table {
            assert_eq!(Pattern::new(pattern).fit(room, Some("ada")), fit, "{pattern} {room}");
        }
        assert_eq!(
            Pattern::new("in:{user}").fit("in:", None),
            Fit::NamesAnother,
            "an anonymous client has no name, not an empty one"
        );
    }

    #[test]
    fn a_users_name_is_never_read_as_a_pattern() {
        for name in ["*", "{user}", "a*", "bob*"] {
            assert_eq!(Pattern::new("in:{user}").fit("in:bob", Some(name)), Fit::NamesAnother, "{name}");
            assert_eq!(Pattern::new("in:{user}").fit(&format!("in:{name}"), Some(name)), Fit::Yes, "{name}");
        }
    }

    #[test]
    fn more_text_counts_before_placeholders_and_these_before_fewer_stars() {
        let falling = ["chat:lobby", "chat:{user}", "chat:*", "chat:**", "{user}", "*"];
        let ranks = falling.map(|pattern| Pattern::new(pattern).rank());
        assert!(ranks.is_sorted_by(|a, b| a > b), "{ranks:?}");
    }

    /// A naive reference implementation of pattern matching.
    fn reference_match(pattern: &[char], room: &[char], user: &[char]) -> bool {
        if pattern.starts_with(&['{', 'u', 's', 'e', 'r', '}']) {
            return room.starts_with(user) && reference_match(&pattern[6..], &room[user.len()..], user);
        }
        match (pattern.first(), room.first()) {
            (None, None) => true,
            (Some('*'), _) => (0..=room.len()).any(|at| reference_match(&pattern[1..], &room[at..], user)),
            (Some(a), Some(b)) if a == b => reference_match(&pattern[1..], &room[1..], user),
            _ => false,
        }
    }

    proptest! {
        #[test]
        fn matching_agrees_with_the_reference_implementation(
            pattern in proptest::collection::vec(prop_oneof![Just("a"), Just("b"), Just("*"), Just("{user}")], 0..6),
            room in "[ab*]{0,8}", user in "[ab*]{1,2}",
        ) {
            let pattern = pattern.concat();
            let chars = |text: &str| text.chars().collect::<Vec<char>>();
            let expected = reference_match(&chars(&pattern), &chars(&room), &chars(&user));
            let fit = Pattern::new(&pattern).fit(&room, Some(&user));
            prop_assert_eq!(fit == Fit::Yes, expected, "{} {} {}: {:?}", pattern, room, user, fit);
            let shape = reference_match(&chars(&pattern.replace("{user}", "*")), &chars(&room), &[]);
            prop_assert_eq!(fit != Fit::No, shape, "{} {} {}: {:?}", pattern, room, user, fit);
        }
    }
}
