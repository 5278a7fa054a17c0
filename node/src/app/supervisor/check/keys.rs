//! Decides whether the rules of `workers.route_by` have brought two tabs together.

use std::collections::HashSet;

use indexmap::IndexSet;

use crate::worker::{
    recorder::{
        KeyList,
        traffic::{Party, Traffic},
    },
    route::RouteKey,
};

/// Whether two tabs have had the same key. Keys in one request, response or broadcast count as one, as a game's PIN and
/// its id do. A tab that names a key from an earlier broadcast shares it with the recipients.
pub(super) fn are_shared(traffic: &Traffic, lists: &IndexSet<KeyList>) -> bool {
    lists.iter().enumerate().any(|(at, (party, keys))| {
        let Party::Connection(own) = *party else { return false };
        let keys = with_other_names(keys, lists);
        lists.iter().enumerate().any(|(other_at, (other, other_keys))| {
            let is_other_tab = match *other {
                Party::Connection(other) => traffic.are_two_tabs(own, other),
                Party::Broadcast(_) => other_at < at,
                Party::Request(_) => false,
            };
            is_other_tab && other_keys.iter().any(|key| keys.contains(key))
        })
    })
}

fn with_other_names(keys: &[RouteKey], lists: &IndexSet<KeyList>) -> HashSet<RouteKey> {
    let mut all = HashSet::from_iter(keys.iter().copied());
    let groups = lists.iter().filter(|(party, _)| party.connection().is_none()).map(|(_, keys)| keys);
    let is_partly_in = |group: &[RouteKey], all: &HashSet<RouteKey>| {
        (1..group.len()).contains(&group.iter().filter(|key| all.contains(*key)).count())
    };
    while let Some(group) = groups.clone().find(|group| is_partly_in(group, &all)) {
        all.extend(group);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Party = Party::Connection(0);
    const GUEST: Party = Party::Connection(1);
    const RELOADED_GUEST: Party = Party::Connection(2);
    const REQUEST: Party = Party::Request(0);
    const BROADCAST: Party = Party::Broadcast(0);

    #[test]
    fn a_key_must_link_two_connections_that_were_open_at_once() {
        let mut traffic = Traffic::default();
        traffic.open();
        let guest = traffic.open();
        traffic.close(guest);
        traffic.open();
        for (lists, expected) in [
            (&[(HOST, "id pin"), (GUEST, "pin")][..], true),
            (&[(REQUEST, "id pin"), (HOST, "id"), (REQUEST, "pin ticket"), (GUEST, "ticket")], true),
            (&[(BROADCAST, "pin"), (GUEST, "pin")], true),
            (&[(GUEST, "bob"), (BROADCAST, "bob")], false),
            (&[(REQUEST, "token"), (GUEST, "token")], false),
            (&[(HOST, "ann"), (GUEST, "bob"), (RELOADED_GUEST, "bob")], false),
        ] {
            let keys = |texts: &str| Vec::from_iter(texts.split(' ').map(|text| RouteKey::of(text.as_bytes())));
            let recorded = lists.iter().map(|(party, texts)| (*party, keys(texts))).collect();
            assert_eq!(are_shared(&traffic, &recorded), expected, "{lists:?}");
        }
    }
}
