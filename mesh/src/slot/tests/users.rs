//! Tests of the lists of users, which only their owner holds.

use proptest::prelude::*;

use super::*;

fn listed(world: &World, node: usize, room: &RoomKey) -> BTreeSet<String> {
    world.nodes[node].slots.listed(room, "").map(str::to_owned).collect()
}

#[test]
fn only_the_owner_has_the_list_and_it_has_no_limit() {
    let (mut world, room) = (World::new(3), RoomKey::of_users(0));
    world.pass(Duration::from_secs(2));
    for number in 0..12_000 {
        world.nodes[number % 3].slots.handle_enter(&room, number.to_string().into(), 0, world.now, world.now_ms);
        if number % 1_000 == 0 {
            world.settle();
        }
    }
    world.settle();
    for node in 0..3 {
        let expected = if world.nodes[node].slots.owns_list(&room) { 12_000 } else { 0 };
        assert_eq!(listed(&world, node, &room).len(), expected);
        assert_eq!(world.nodes[node].slots.take_changed_users().len(), expected);
        assert_eq!(world.nodes[node].slots.listed(&room, "119").count(), if expected > 0 { 111 } else { 0 });
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn the_owner_lists_exactly_the_members_after_any_faults(
        bucket in 0_u8..8, steps in prop::collection::vec((0_u8..9, 0_u16..3, 0_u8..2), 0..40),
    ) {
        let (mut world, room, mut members) = (World::new(3), RoomKey::of_users(bucket), BTreeSet::new());
        for (step, node, user) in steps {
            let (id, at, other) = (format!("{user}-{node}"), &mut world.nodes[usize::from(node)], (node + 1) % 3);
            match step {
                0 | 1 if members.insert(id.clone()) => at.slots.handle_enter(&room, id.into(), 0, world.now, world.now_ms),
                2 | 3 if members.remove(&id) => at.slots.handle_depart(&room, &id.into(), 0, world.now, world.now_ms),
                4 => at.refuses_control = 1,
                5 => {
                    world.cut(node, other);
                    world.connect(node, other);
                }
                6 => world.view(&[node.min(other), node.max(other)]),
                7 => world.view(&[0, 1, 2]),
                _ => world.pass(Duration::from_millis(600)),
            }
        }
        world.view(&[0, 1, 2]);
        world.pass(Duration::from_secs(15));
        let owner = world.nodes.iter().position(|node| node.slots.owns_list(&room)).unwrap();
        prop_assert_eq!(listed(&world, owner, &room), members);
    }
}
