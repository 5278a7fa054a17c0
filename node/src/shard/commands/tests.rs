//! Tests of merged listings: paging across several nodes returns every socket once, in order.

use mesh::wire::sockets::ListEntry;
use proptest::prelude::*;

use super::*;

/// The page size limit in these tests.
const BYTES_MAX: usize = 1_000;

/// The page after `after` that a node with these sockets returns.
fn node_page(ids: &[u32], after: &str, limit: usize, body: usize) -> Done {
    let entry = |id: &u32| ListEntry { id: format!("{id:05}").into(), body: "x".repeat(body).into() };
    let sockets: Vec<ListEntry> = ids.iter().map(entry).filter(|entry| *entry.id > *after).collect();
    let done = Done { count: ids.len() as u64, sockets, ..Done::default() };
    merged_within(vec![done], limit, BYTES_MAX)
}

proptest! {
    #[test]
    fn paging_across_nodes_lists_every_socket_once(
        nodes in proptest::collection::vec(proptest::collection::btree_set(0..500u32, 0..40), 1..5),
        limit in 1..12usize,
        body in prop_oneof![Just(10), Just(BYTES_MAX / 3), Just(2 * BYTES_MAX)],
    ) {
        // Ids are unique in the cluster.
        let mut all = std::collections::BTreeSet::new();
        let nodes: Vec<Vec<u32>> =
            nodes.iter().map(|ids| ids.iter().copied().filter(|id| all.insert(*id)).collect()).collect();
        let (mut seen, mut after) = (Vec::new(), String::new());
        loop {
            let parts = nodes.iter().map(|ids| node_page(ids, &after, limit, body)).collect();
            let page = merged_within(parts, limit, BYTES_MAX);
            prop_assert_eq!(page.count, all.len() as u64);
            prop_assert!(page.sockets.len() <= limit);
            seen.extend(page.sockets.iter().map(|entry| entry.id.to_string()));
            if !page.more {
                break;
            }
            after = page.sockets.last().expect("only the last page may be empty").id.to_string();
        }
        prop_assert_eq!(seen, all.iter().map(|id| format!("{id:05}")).collect::<Vec<_>>());
    }
}

#[test]
fn commands_without_a_listing_only_sum_counts() {
    let part = |count, refused| Done { count, refused, ..Done::default() };
    assert_eq!(merged(vec![part(2, 0), part(3, 1)], 0), part(5, 1));
}

#[test]
fn a_room_with_members_on_several_nodes_is_listed_once() {
    let entry =
        |(name, members): &(&'static str, &'static str)| ListEntry { id: (*name).into(), body: (*members).into() };
    let part = |rooms: &[_], more| Done { sockets: rooms.iter().map(entry).collect(), more, ..Done::default() };
    let page =
        merged(vec![part(&[("a", "1"), ("c", "2")], true), part(&[("a", "3"), ("b", "1"), ("d", "9")], false)], 9);
    assert_eq!(page, part(&[("a", "4"), ("b", "1"), ("c", "2")], true), "the first node may have members in d, too");
}
