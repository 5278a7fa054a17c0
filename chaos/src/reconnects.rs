//! Statistics on when clients reconnected after losing their node, and how long they were disconnected.
//!
//! Invariant: these are pure functions of the recorded entries.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::SECOND_NS;
use crate::record::{Entry, Event};

/// The times of all reconnects, in order. A session's first connection does not count.
pub(crate) fn reconnect_times(entries: &[Entry]) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    let connects = entries.iter().filter(|entry| matches!(entry.what, Event::Connected { .. }));
    connects.filter(|entry| !seen.insert(entry.who.as_str())).map(|entry| entry.t).collect()
}

/// The number of clients that lost their connection at or after `since`, whether or not they reconnected.
pub(crate) fn disconnected_since(entries: &[Entry], since: u64) -> usize {
    let lost = |entry: &&Entry| entry.t >= since && matches!(entry.what, Event::Disconnected { .. });
    entries.iter().filter(lost).map(|entry| &entry.who).collect::<BTreeSet<_>>().len()
}

/// The largest number of these timestamps in any one-second window.
pub(crate) fn peak_per_second(ascending: &[u64]) -> usize {
    let within = |index: usize| {
        let end = ascending[index] + SECOND_NS;
        ascending[index..].iter().take_while(|at| **at < end).count()
    };
    (0..ascending.len()).map(within).max().unwrap_or(0)
}

/// The duration of each member's outages in milliseconds: from the disconnect until it has rejoined its last room or
/// recovered its session.
pub(crate) fn outages(entries: &[Entry]) -> Vec<u64> {
    /// The state of one session during the scan.
    #[derive(Default)]
    struct Session<'a> {
        rooms: BTreeSet<&'a str>,
        rejoined: BTreeSet<&'a str>,
        disconnected_at: Option<u64>,
    }
    let mut sessions: BTreeMap<&str, Session<'_>> = BTreeMap::new();
    let mut outages = Vec::new();
    for Entry { t, who, what } in entries {
        let session = sessions.entry(who).or_default();
        if let Event::Disconnected { .. } = what
            && session.disconnected_at.is_none()
            && !session.rooms.is_empty()
        {
            (session.disconnected_at, session.rejoined) = (Some(*t), BTreeSet::new());
        } else if *what == Event::Left {
            session.disconnected_at = None;
        } else if let Event::Returned { recovered: true } = what
            && let Some(away) = session.disconnected_at.take()
        {
            outages.push((t - away) / 1_000_000);
        } else if let Event::Joined { room, .. } = what {
            session.rooms.insert(room);
            session.rejoined.insert(room);
            if session.rejoined.len() == session.rooms.len()
                && let Some(away) = session.disconnected_at.take()
            {
                outages.push((t - away) / 1_000_000);
            }
        }
    }
    // The outage of a client that never reconnected lasts until the last entry.
    let end = entries.last().map_or(0, |entry| entry.t);
    outages.extend(sessions.values().filter_map(|session| Some((end - session.disconnected_at?) / 1_000_000)));
    outages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Position;

    fn entry(t_ms: u64, who: &str, what: Event) -> Entry {
        Entry { t: t_ms * 1_000_000, who: who.to_owned(), what }
    }

    fn connected(t_ms: u64, who: &str) -> Entry {
        entry(t_ms, who, Event::Connected { node: "gw-0".to_owned() })
    }

    fn gone(t_ms: u64, who: &str) -> Entry {
        entry(t_ms, who, Event::Disconnected { why: "closed".to_owned() })
    }

    fn joined(t_ms: u64, who: &str, room: &str) -> Entry {
        let at = Position { epoch: "e".to_owned(), offset: 1 };
        entry(t_ms, who, Event::Joined { room: room.to_owned(), at, since: None, recovered: None, items: Vec::new() })
    }

    #[test]
    fn an_outage_lasts_until_the_last_room_is_joined_again_and_failed_attempts_are_part_of_it() {
        let entries = [
            connected(0, "a"),
            joined(1, "a", "x"),
            joined(2, "a", "y"),
            gone(100, "a"),
            gone(700, "a"),
            connected(1_500, "a"),
            joined(1_510, "a", "y"),
            joined(1_600, "a", "x"),
            connected(1_700, "b"),
            joined(1_800, "b", "x"),
            gone(2_000, "b"),
            joined(9_000, "a", "x"),
        ];
        assert_eq!(outages(&entries), [1_500, 7_000]);
    }

    #[test]
    fn a_first_connection_is_not_a_reconnect() {
        let entries = [connected(0, "a"), connected(5, "b"), gone(9, "a"), connected(20, "a"), connected(30, "b")];
        assert_eq!(reconnect_times(&entries), [20_000_000, 30_000_000]);
    }

    #[test]
    fn a_disconnected_client_counts_once_whether_or_not_it_reconnects() {
        let entries = [gone(1, "c"), connected(5, "c"), gone(9, "a"), gone(12, "a"), gone(15, "b"), connected(20, "a")];
        assert_eq!([0, 9, 13].map(|since| disconnected_since(&entries, since * 1_000_000)), [3, 2, 1]);
    }

    #[test]
    fn the_peak_window_can_start_at_any_time() {
        let at = |ms: u64| ms * 1_000_000;
        let moments = [at(0), at(900), at(950), at(1_000), at(1_899), at(1_901)];
        assert_eq!(peak_per_second(&moments), 4);
        assert_eq!(peak_per_second(&[]), 0);
    }
}
