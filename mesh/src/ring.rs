//! Slot placement by consistent hashing: maps the nodes of a view to the owner, replica and witness of each of the
//! 4,096 slots.
//!
//! Invariants:
//! - The table is a pure function of the ordinals and their zones, identical on every node, architecture and build
//!   (see the golden tests).
//! - The three nodes of a slot are distinct, and lie in as many zones as possible.
//! - Zones never change a slot's owner. The owner chooses the other two nodes, so nodes that know different zones do
//!   not compete.
//! - When a node is removed, each slot that it owned goes to the slot's former replica or stays in its zone.
//!
//! The ring is built once per view; a lookup is an array index.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
    sync::Arc,
};

use hashring::HashRing;

use crate::{NodeId, SLOTS};

/// The number of ring points (virtual nodes) per node. With 128, the busiest of ten nodes owns at most 1.35 times the
/// average number of slots.
const VNODES: u16 = 128;
/// The first byte of the hash input of a ring point.
const POINT: u8 = b'n';
/// The first byte hashed for a slot, so that the hash input of a slot never equals that of a point.
const SLOT: u8 = b's';

/// One point of a node on the ring. Its hash is written by hand, because a derived one may change with the compiler.
#[derive(Clone, Copy)]
struct Point {
    node: NodeId,
    replica: u16,
    /// Index in ring order, not part of the hash.
    position: usize,
}

impl Hash for Point {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let ([a, b], [c, d]) = (self.node.0.to_be_bytes(), self.replica.to_be_bytes());
        state.write(&[POINT, a, b, c, d]);
    }
}

/// A slot as a key of the ring.
struct SlotKey(u16);

impl Hash for SlotKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let [a, b] = self.0.to_be_bytes();
        state.write(&[SLOT, a, b]);
    }
}

/// The zone of each node, or `None` for a node that has none. A node whose zone is not known yet has no entry.
pub(crate) type Zones = BTreeMap<NodeId, Option<Arc<str>>>;

/// The placement table: the owner, replica and witness of each slot.
#[derive(Clone, PartialEq, Eq)]
pub struct Table {
    slots: Vec<[Option<NodeId>; 3]>,
    zones: Zones,
    uses_zones: bool,
}

impl Table {
    /// The table of these nodes; order and repetitions do not matter. No nodes give a table without owners.
    pub fn build(nodes: &[NodeId]) -> Table {
        Table::with_zones(nodes, Zones::new())
    }

    /// Like [`Table::build`], but spreads each slot over zones, unless one of `nodes` is known to have none. A node
    /// whose zone is not known yet counts as a zone of its own, so that a join does not undo the placement.
    pub(crate) fn with_zones(nodes: &[NodeId], zones: Zones) -> Table {
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        nodes.dedup();
        let order = ring_order(&nodes);
        let mut ring = HashRing::new();
        ring.batch_add(order.clone());
        let known = || nodes.iter().filter_map(|node| zones.get(node));
        let uses_zones = known().next().is_some() && known().all(Option::is_some);
        let domain = |node: NodeId| zones.get(&node).filter(|_| uses_zones).ok_or(node);
        let domains = nodes.iter().copied().map(domain).collect::<BTreeSet<_>>().len();
        let place = |start: usize| {
            let around = || order[start..].iter().chain(&order[..start]);
            let mut three = [None; 3];
            if uses_zones {
                fill_distinct(&mut three[..domains.min(3)], around(), domain);
            }
            fill_distinct(&mut three[..nodes.len().min(3)], around(), |node| node);
            three
        };
        let slots = (0..SLOTS)
            .map(|slot| match ring.get(&SlotKey(slot)) {
                Some(point) => place(point.position),
                None => [None; 3],
            })
            .collect();
        Table { slots, zones, uses_zones }
    }

    /// The zone of a node, if it is known to have one.
    pub fn zone(&self, node: NodeId) -> Option<&str> {
        self.zones.get(&node)?.as_deref()
    }

    pub(crate) fn zones(&self) -> &Zones {
        &self.zones
    }

    /// Whether the placement uses zones, and these nodes are in the same one.
    pub(crate) fn share_zone(&self, a: NodeId, b: NodeId) -> bool {
        self.uses_zones && self.zone(a).is_some_and(|zone| self.zone(b) == Some(zone))
    }

    /// The slot's owner; `None` if there are no nodes or `slot` is not below [`SLOTS`].
    pub fn owner(&self, slot: u16) -> Option<NodeId> {
        self.replica_set(slot)[0]
    }

    /// The slot's owner, replica and witness: the next distinct nodes on the ring, in distinct zones if possible. An
    /// entry is `None` if the cluster has too few nodes.
    pub fn replica_set(&self, slot: u16) -> [Option<NodeId>; 3] {
        self.slots.get(usize::from(slot)).copied().unwrap_or_default()
    }
}

impl std::fmt::Debug for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut owners: Vec<NodeId> = self.slots.iter().filter_map(|set| set[0]).collect();
        owners.sort_unstable();
        owners.dedup();
        write!(f, "Table({owners:?})")
    }
}

/// The ring points of all `nodes` in ring order, each with its index in `position`.
fn ring_order(nodes: &[NodeId]) -> Vec<Point> {
    let points = nodes.iter().flat_map(|&node| (0..VNODES).map(move |replica| Point { node, replica, position: 0 }));
    let mut ring = HashRing::new();
    ring.batch_add(points.collect());
    ring.into_iter().enumerate().map(|(position, point)| Point { position, ..point }).collect()
}

/// Fills the empty `roles` with the first nodes at `points` whose key differs from those of all earlier roles.
fn fill_distinct<'a, K: Eq>(
    roles: &mut [Option<NodeId>],
    points: impl Iterator<Item = &'a Point>,
    key: impl Fn(NodeId) -> K,
) {
    let Some(mut filled) = roles.iter().position(Option::is_none) else { return };
    for point in points {
        let new = Some(key(point.node));
        if roles[..filled].iter().all(|earlier| earlier.map(&key) != new) {
            roles[filled] = Some(point.node);
            filled += 1;
            if filled == roles.len() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nodes(ordinals: impl IntoIterator<Item = u16>) -> Vec<NodeId> {
        ordinals.into_iter().map(NodeId).collect()
    }

    /// A hash of all replica sets, which changes when any slot of the table does.
    fn fingerprint(table: &Table) -> u64 {
        let bytes: Vec<u8> = (0..SLOTS)
            .flat_map(|slot| table.replica_set(slot))
            .flat_map(|node| node.map_or([0xff; 2], |node| node.0.to_be_bytes()))
            .collect();
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }

    #[test]
    fn tables_of_known_views_never_change() {
        let three = Table::build(&nodes(0..3));
        let first: Vec<_> = (0..8).map(|slot| three.replica_set(slot).map(|node| node.unwrap().0)).collect();
        assert_eq!(first, [[0, 1, 2], [0, 1, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0], [1, 2, 0], [1, 0, 2], [0, 1, 2]]);
        assert_eq!(
            [fingerprint(&three), fingerprint(&Table::build(&nodes(0..100)))],
            [3_769_799_240_222_930_049, 2_278_855_167_070_479_267]
        );
    }

    /// Puts node `n` in zone `n % count`.
    fn zones(nodes: &[NodeId], count: u16) -> Zones {
        nodes.iter().map(|node| (*node, Some((node.0 % count).to_string().into()))).collect()
    }

    #[test]
    fn each_slot_keeps_its_owner_and_spans_as_many_zones_as_there_are() {
        for (size, count) in [(3, 1), (4, 2), (4, 3), (6, 3), (11, 5)] {
            let all = nodes(0..size);
            let (plain, table) = (Table::build(&all), Table::with_zones(&all, zones(&all, count)));
            for slot in 0..SLOTS {
                let three = table.replica_set(slot).map(Option::unwrap);
                let spread = usize::from(count.min(3));
                assert_eq!(three[..spread].iter().map(|node| node.0 % count).collect::<BTreeSet<_>>().len(), spread);
                assert_eq!((BTreeSet::from(three).len(), table.owner(slot)), (3, plain.owner(slot)));
            }
        }
    }

    #[test]
    fn a_node_without_a_zone_turns_zones_off_but_one_that_is_joining_does_not() {
        let all = nodes(0..6);
        let mut known = zones(&all, 3);
        assert_eq!(fingerprint(&Table::with_zones(&all, known.clone())), 10_600_058_559_980_932_264);
        known.remove(&NodeId(5));
        assert!(Table::with_zones(&all, known.clone()).share_zone(NodeId(0), NodeId(3)));
        known.insert(NodeId(5), None);
        assert_eq!(fingerprint(&Table::with_zones(&all, known)), fingerprint(&Table::build(&all)));
    }

    #[test]
    fn small_clusters_leave_roles_unassigned() {
        assert_eq!(Table::build(&[]).replica_set(7), [None; 3]);
        assert_eq!(Table::build(&nodes([5])).replica_set(7), [Some(NodeId(5)), None, None]);
        let two = Table::build(&nodes([5, 9])).replica_set(7);
        assert!(two[0].is_some() && two[1].is_some() && two[0] != two[1] && two[2].is_none());
        assert_eq!(Table::build(&nodes([5])).owner(SLOTS), None);
    }

    #[test]
    fn load_is_balanced_over_few_and_over_many_nodes() {
        for (count, most) in [(3_u16, 1.15), (10, 1.35), (100, 1.75)] {
            let table = Table::build(&nodes(0..count));
            let mut owned = vec![0_u32; usize::from(count)];
            for slot in 0..SLOTS {
                owned[usize::from(table.owner(slot).unwrap().0)] += 1;
            }
            let ratio = f64::from(*owned.iter().max().unwrap()) * f64::from(count) / f64::from(SLOTS);
            assert!(ratio < most, "{count} nodes: busiest owns {ratio:.2} times the average");
        }
    }

    #[test]
    fn a_new_node_takes_its_share_and_nothing_else_moves() {
        for count in [3_u16, 10, 100] {
            let before = Table::build(&nodes(0..count));
            let after = Table::build(&nodes(0..=count));
            let moved = (0..SLOTS).filter(|slot| before.owner(*slot) != after.owner(*slot));
            let takers: Vec<_> = moved.map(|slot| after.owner(slot)).collect();
            assert!(takers.iter().all(|owner| *owner == Some(NodeId(count))), "slots moved between nodes that stayed");
            let share = takers.len() * usize::from(count + 1) * 100 / usize::from(SLOTS);
            assert!((60..150).contains(&share), "{count} nodes: the new node took {share} % of its share");
        }
    }

    #[test]
    #[ignore = "run by cargo xtask sim members --figures"]
    fn measure() {
        // CPU time of this thread in milliseconds, which excludes other load on the machine.
        let cpu_ms = || {
            let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
            stat.split_whitespace().next().unwrap().parse::<f64>().unwrap() / 1e6
        };
        println!("| nodes | time to build a table | busiest node's slots / average | slots moved when a node joins |");
        println!("|---|---|---|---|");
        for count in [3_u16, 30, 100, 300, 1000] {
            let mut took: Vec<_> = (0..9)
                .map(|_| {
                    let begin = cpu_ms();
                    std::hint::black_box(Table::build(&nodes(0..count)));
                    cpu_ms() - begin
                })
                .collect();
            took.sort_unstable_by(f64::total_cmp);
            let (before, after) = (Table::build(&nodes(0..count)), Table::build(&nodes(0..=count)));
            let mut owned = vec![0_u32; usize::from(count)];
            for slot in 0..SLOTS {
                owned[usize::from(before.owner(slot).unwrap().0)] += 1;
            }
            let busiest = f64::from(*owned.iter().max().unwrap()) * f64::from(count) / f64::from(SLOTS);
            let moved = (0..SLOTS).filter(|slot| before.owner(*slot) != after.owner(*slot)).count();
            let [least, middle, most] = [took[0], took[4], took[8]];
            println!("| {count} | {middle:.1} ms ({least:.1} to {most:.1}) | {busiest:.2} | {moved} of {SLOTS} |");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn a_lost_owner_is_succeeded_by_its_replica(
            set in prop::collection::btree_set(0_u16..200, 2..20),
            pick in 0_usize..20,
        ) {
            let all = nodes(set);
            let lost = all[pick % all.len()];
            let before = Table::build(&all);
            let after = Table::build(&all.iter().copied().filter(|node| *node != lost).collect::<Vec<_>>());
            for slot in 0..SLOTS {
                let [owner, replica, _] = before.replica_set(slot);
                let successor = if owner == Some(lost) { replica } else { owner };
                prop_assert_eq!(after.owner(slot), successor);
            }
        }

        #[test]
        fn the_nodes_of_a_replica_set_are_distinct(set in prop::collection::btree_set(0_u16..200, 3..20)) {
            let table = Table::build(&nodes(set));
            for slot in 0..SLOTS {
                let [owner, replica, witness] = table.replica_set(slot);
                prop_assert!(owner.is_some() && replica.is_some() && witness.is_some());
                prop_assert!(owner != replica && owner != witness && replica != witness);
            }
        }

        #[test]
        fn order_and_repetition_of_nodes_do_not_matter(
            (list, mut shuffled) in prop::collection::vec(0_u16..50, 1..12)
                .prop_flat_map(|list| (Just(list.clone()), Just(list).prop_shuffle())),
        ) {
            shuffled.extend(list.clone());
            prop_assert!(Table::build(&nodes(list)) == Table::build(&nodes(shuffled)));
        }
    }
}
