//! Fuzzes room name patterns against a simple reference matcher. The input has three lines: pattern, room and user.

#![no_main]

use harness::fuzz_target;

#[path = "../../node/src/config/pattern.rs"]
mod pattern;

use pattern::{Fit, Pattern};

const USER: &[u8] = b"{user}";

fuzz_target!(|text: &str| {
    let mut lines = text.splitn(3, '\n');
    let [written, room, user] = [(); 3].map(|()| lines.next().unwrap_or_default());
    if written.len() * room.len() > 10_000 {
        return;
    }
    let (pattern, user) = (Pattern::new(written), Some(user).filter(|user| !user.is_empty()));
    let shape = written.replace("{user}", "*");
    let has_shape = matches(shape.as_bytes(), room.as_bytes(), b"");
    assert_eq!(pattern.matches_shape(room), has_shape);
    let named = match user {
        Some(user) => matches(written.as_bytes(), room.as_bytes(), user.as_bytes()),
        None => has_shape && !written.contains("{user}"),
    };
    let fit = if named {
        Fit::Yes
    } else if has_shape {
        Fit::NamesAnother
    } else {
        Fit::No
    };
    assert_eq!(pattern.fit(room, user), fit);
    assert_eq!(Pattern::literal(written).fit(room, user) == Fit::Yes, written == room);
    // A placeholder never ranks below a wildcard, and an additional wildcard lowers the rank.
    assert!(pattern.rank() >= Pattern::new(&shape).rank());
    assert!(pattern.rank() > Pattern::new(&format!("{written}*")).rank());
});

/// The reference matcher: tracks the set of reachable positions in the room name, one pattern token at a time.
fn matches(mut pattern: &[u8], room: &[u8], user: &[u8]) -> bool {
    let mut reached = vec![false; room.len() + 1];
    reached[0] = true;
    while !pattern.is_empty() {
        let mut next = vec![false; room.len() + 1];
        let (token, rest) = match pattern {
            _ if pattern.starts_with(USER) && !user.is_empty() => (user, &pattern[USER.len()..]),
            _ => pattern.split_at(1),
        };
        let mut open = false;
        for at in 0..=room.len() {
            open |= reached[at];
            if pattern[0] == b'*' {
                next[at] = open;
            } else if reached[at] && room[at..].starts_with(token) {
                next[at + token.len()] = true;
            }
        }
        (reached, pattern) = (next, rest);
    }
    reached[room.len()]
}
