//! Tests of presence: each member's initial list and later events are consistent, and all members converge on the same
//! list.

use proptest::prelude::*;

use super::{super::api::Member, *};

/// The grace period for members of an unreachable node.
const GRACE: Duration = Duration::from_secs(10);

/// The presence list that each local member has built from its events, by room and member.
#[derive(Debug, Default)]
pub(super) struct Observers {
    joining: BTreeMap<u64, (RoomKey, ByteString)>,
    views: BTreeMap<(RoomKey, ByteString), BTreeSet<ByteString>>,
    /// The presence events in order, as "+id" and "-id".
    events: Vec<String>,
}

impl Observers {
    pub(super) fn answer(&mut self, token: u64, answer: &Answer) {
        let Some(client) = self.joining.remove(&token) else { return };
        if let Answer::Joined(Ok(History { members: Some(members), .. })) = answer {
            assert!(members.contains(&body(&client.1)), "the list sent to {client:?} does not include that member");
            let view: BTreeSet<ByteString> = members.iter().cloned().collect();
            assert_eq!(view.len(), members.len(), "a list has a duplicate member");
            self.views.insert(client, view);
        }
    }

    pub(super) fn see(&mut self, room: &RoomKey, change: &Change) {
        let Change { member: Member { id, body }, joined } = change;
        self.events.push(format!("{}{id}", if *joined { '+' } else { '-' }));
        for ((_, onlooker), view) in self.views.iter_mut().filter(|((of, _), _)| of == room) {
            let new = if *joined { view.insert(body.clone()) } else { view.remove(body) };
            assert!(new, "{onlooker} received {change:?} twice");
        }
    }
}

fn body(id: &ByteString) -> ByteString {
    format!("body of {id}").into()
}

/// One member on each of three nodes.
const ABC: [(u16, &str); 3] = [(0, "a"), (1, "b"), (2, "c")];

/// A cluster of three nodes, and a room of `owner` that these members have joined.
fn with_members(owner: u16, members: &[(u16, &str)]) -> (World, RoomKey) {
    let (mut world, room) = (World::settled(3), room_of(owner, 3));
    world.enter(&room, members);
    (world, room)
}

impl World {
    /// Joins the member `id` on `node` with presence.
    fn join_present(&mut self, node: u16, room: &RoomKey, id: &str) -> u64 {
        let (token, now, now_ms) = (self.token(), self.now, self.now_ms);
        let at = &mut self.nodes[usize::from(node)];
        let id = ByteString::from(id);
        at.observers.joining.insert(token, (room.clone(), id.clone()));
        let member = Member { body: body(&id), id };
        at.slots.handle_join_present(room, Want::Nothing, member, RequestId { shard: 0, token }, now, now_ms);
        token
    }

    /// Joins the members, each on its node, and lets the cluster settle.
    fn enter(&mut self, room: &RoomKey, members: &[(u16, &str)]) {
        for (node, id) in members {
            self.join_present(*node, room, id);
        }
        self.settle();
    }

    fn leave_present(&mut self, node: u16, room: &RoomKey, id: &str) {
        let at = &mut self.nodes[usize::from(node)];
        let client = (room.clone(), ByteString::from(id));
        at.observers.views.remove(&client);
        // Forget the member's pending joins, so that a late reply does not record a presence list for it.
        at.observers.joining.retain(|_, joining| *joining != client);
        at.slots.handle_depart(room, &id.into(), 0, self.now, self.now_ms);
    }

    /// The presence list that the member `id` on `node` sees.
    fn sees(&self, node: u16, room: &RoomKey, id: &str) -> Vec<String> {
        let view = &self.nodes[usize::from(node)].observers.views[&(room.clone(), ByteString::from(id))];
        view.iter().map(|body| body.trim_start_matches("body of ").to_owned()).collect()
    }

    fn take_events(&mut self, node: u16) -> Vec<String> {
        std::mem::take(&mut self.nodes[usize::from(node)].observers.events)
    }

    fn clear_events(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.observers.events.clear());
    }

    /// Announces the generation of `node` to the other nodes, as before a new link.
    fn generation(&mut self, node: u16, generation: u64) {
        for (_, other) in (0..).zip(&mut self.nodes).filter(|(other, _)| *other != node) {
            other.slots.handle_generation(NodeId(node), generation, self.now, self.now_ms);
        }
    }

    fn roster(&mut self, node: u16, room: &RoomKey) -> (Vec<String>, bool) {
        let token = self.token();
        self.nodes[usize::from(node)].slots.handle_presence(room, RequestId { shard: 0, token });
        self.settle();
        let Some(Answer::Presence(Roster { members, partial })) = self.nodes[usize::from(node)].answers.remove(&token)
        else {
            panic!("no roster");
        };
        (members.iter().map(|body| body.trim_start_matches("body of ").to_owned()).collect(), partial)
    }

    /// Runs until the cluster's first view has settled.
    fn settled(nodes: u16) -> World {
        let mut world = World::new(nodes);
        (0..nodes).for_each(|node| world.generation(node, 1));
        world.pass(Duration::from_secs(2));
        world
    }
}

#[test]
fn members_on_all_nodes_see_each_other_and_get_each_event_once() {
    let (mut world, room) = (World::settled(3), room_of(1, 3));
    for (node, id) in ABC {
        world.enter(&room, &[(node, id)]);
    }
    for (node, id) in ABC {
        assert_eq!(world.sees(node, &room, id), ["a", "b", "c"], "{id}");
    }
    assert_eq!(world.take_events(0), ["+a", "+b", "+c"]);
    world.leave_present(1, &room, "b");
    world.settle();
    assert_eq!(world.sees(0, &room, "a"), ["a", "c"]);
    assert_eq!(world.sees(2, &room, "c"), ["a", "c"]);
    assert_eq!(world.take_events(0), ["-b"]);
}

#[test]
fn a_member_that_reconnected_elsewhere_stays_listed_when_its_old_socket_closes() {
    let (room, id) = (room_of(0, 3), ByteString::from("a"));
    for ((node, shard), back) in [((0, 1), 0), ((1, 1), 1), ((0, 0), 1), ((1, 0), 0), ((1, 0), 2)] {
        let mut world = World::settled(3);
        let (now, now_ms) = (world.now, world.now_ms);
        world.join_present(2, &room, "b");
        let (old, request_id) = (Member { body: body(&id), id: id.clone() }, RequestId { shard, token: world.token() });
        world.nodes[node].slots.handle_join_present(&room, Want::Nothing, old, request_id, now, now_ms);
        world.settle();
        world.enter(&room, &[(back, "a")]);
        world.nodes[node].slots.handle_depart(&room, &id, shard, now, now_ms);
        world.settle();
        assert_eq!(world.sees(2, &room, "b"), ["a", "b"], "from shard {shard} of node {node} to node {back}");
        world.leave_present(back, &room, "a");
        world.settle();
        assert_eq!(world.sees(2, &room, "b"), ["b"]);
    }
}

#[test]
fn joining_again_returns_the_list_and_causes_no_event() {
    for node in [0, 1] {
        let (mut world, room) = with_members(0, &[(node, "a")]);
        world.take_events(node);
        let token = world.join_present(node, &room, "a");
        world.settle();
        assert!(matches!(world.nodes[usize::from(node)].answers.get(&token), Some(Answer::Joined(Ok(_)))));
        assert_eq!(world.take_events(node), Vec::<String>::new());
        assert_eq!(world.sees(node, &room, "a"), ["a"]);
    }
}

#[test]
fn a_member_that_leaves_before_it_is_listed_gets_a_reply_and_stays_unlisted() {
    let (mut world, room) = with_members(0, &[(0, "a")]);
    let token = world.join_present(1, &room, "b");
    world.leave_present(1, &room, "b");
    world.settle();
    assert!(matches!(world.nodes[1].answers.get(&token), Some(Answer::Joined(Ok(History { members: None, .. })))));
    assert_eq!(world.sees(0, &room, "a"), ["a"]);
    assert_eq!(world.roster(2, &room), (vec!["a".to_owned()], false));
}

#[test]
fn any_node_can_query_presence_and_reports_whether_it_is_partial() {
    let (mut world, room) = (World::settled(3), room_of(0, 3));
    assert_eq!(world.roster(2, &room), (vec![], false));
    world.enter(&room, &[(0, "a"), (1, "b")]);
    let all = vec!["a".to_owned(), "b".to_owned()];
    for node in 0..3 {
        assert_eq!(world.roster(node, &room), (all.clone(), false), "node {node}");
    }
    world.cut_all(0);
    assert_eq!(
        world.roster(1, &room),
        (all, true),
        "with the owner unreachable, the local list is returned as partial"
    );
    assert_eq!(world.roster(2, &room), (vec![], true));
}

#[test]
fn members_of_a_node_that_is_gone_leave() {
    let (mut world, room) = with_members(0, &ABC);
    world.cut_all(2);
    world.pass(GRACE - Duration::from_millis(100));
    assert_eq!(world.sees(0, &room, "a"), ["a", "b", "c"], "the member is in its grace period");
    assert_eq!(world.roster(0, &room), (["a", "b", "c"].map(String::from).to_vec(), true), "some may be gone");
    world.pass(Duration::from_millis(200));
    assert_eq!(world.sees(0, &room, "a"), ["a", "b"]);
    assert_eq!(world.sees(1, &room, "b"), ["a", "b"]);
    assert_eq!(world.roster(1, &room), (vec!["a".to_owned(), "b".to_owned()], false));
    world.connect(0, 2);
    world.pass(Duration::from_secs(2));
    assert_eq!(world.sees(0, &room, "a"), ["a", "b", "c"], "the member is listed again after the partition");
}

#[test]
fn recovering_on_another_node_within_the_grace_period_causes_no_event() {
    // Observe the events on the owner and on a subscriber, once through a full list and once as a single change.
    for owner in [0, 1] {
        let (mut world, room) = with_members(owner, &[(0, "a"), (1, "b"), (2, "c"), (2, "d")]);
        world.clear_events();
        world.cut_all(2);
        world.pass(Duration::from_secs(2));
        world.join_present(1, &room, "c");
        world.pass(GRACE - Duration::from_secs(3));
        assert_eq!((world.take_events(0), world.take_events(1)), (Vec::new(), Vec::new()), "owner {owner}");
        assert_eq!(world.sees(0, &room, "a"), ["a", "b", "c", "d"]);
        world.pass(Duration::from_secs(3));
        assert_eq!([world.take_events(0), world.take_events(1)], [["-d"], ["-d"]], "owner {owner}");
        assert_eq!(world.sees(0, &room, "a"), ["a", "b", "c"]);
        world.leave_present(1, &room, "c");
        world.settle();
        assert_eq!(world.take_events(0), ["-c"], "owner {owner}: the member belongs to its new node");
    }
}

#[test]
fn a_short_partition_causes_events_only_for_members_that_left() {
    for (a, b) in [(0, 1), (0, 2), (1, 2)] {
        let (mut world, room) = with_members(0, &[(0, "a"), (1, "b"), (2, "c"), (1, "goes"), (2, "goes too")]);
        world.clear_events();
        for seconds in [1, 5, 8, 9] {
            world.cut(a, b);
            world.pass(Duration::from_secs(seconds));
            world.connect(a, b);
            world.pass(Duration::from_secs(2));
        }
        for node in 0..3 {
            assert_eq!(world.take_events(node), Vec::<String>::new(), "node {node}, cut {a}-{b}");
        }
        world.cut(a, b);
        world.leave_present(1, &room, "goes");
        world.leave_present(2, &room, "goes too");
        world.connect(a, b);
        world.pass(Duration::from_secs(2));
        for (node, id) in ABC {
            assert_eq!(world.sees(node, &room, id), ["a", "b", "c"], "cut {a}-{b}");
        }
    }
}

#[test]
fn a_nodes_last_member_that_left_during_a_partition_is_removed_on_reconnect() {
    let (mut world, room) = with_members(0, &[(0, "a"), (2, "c")]);
    world.cut(0, 2);
    world.leave_present(2, &room, "c");
    world.pass(Duration::from_secs(1));
    assert_eq!(world.sees(0, &room, "a"), ["a", "c"]);
    world.connect(0, 2);
    world.pass(Duration::from_secs(2));
    assert_eq!(world.sees(0, &room, "a"), ["a"], "the member must leave long before the grace period ends");
}

#[test]
fn a_node_that_reconnects_before_it_knows_the_owner_causes_no_leave() {
    let (mut world, room) = with_members(2, &ABC);
    world.clear_events();
    // Simulate a pause of the owner, node 2. The others continue without it, and its view is unchanged when it
    // reconnects.
    world.view(&[0, 1]);
    world.settle();
    world.cut_all(2);
    world.view_of(2, &[0, 1, 2]);
    world.pass(Duration::from_secs(3));
    world.connect_all(2);
    for node in [0, 1] {
        world.pass(Duration::from_secs(2));
        world.view_of(node, &[0, 1, 2]);
    }
    world.pass(Duration::from_secs(12));
    for (node, id) in ABC {
        assert_eq!(world.take_events(node), Vec::<String>::new(), "node {node}");
        assert_eq!(world.sees(node, &room, id), ["a", "b", "c"]);
    }
}

#[test]
fn a_restart_removes_the_nodes_members() {
    let (mut world, room) = with_members(0, &ABC);
    world.clear_events();
    world.cut_all(2);
    world.nodes[2] = Node::new(2, Limits::default(), BTreeMap::new());
    world.generation(2, 2);
    world.view(&[0, 1, 2]);
    world.connect_all(2);
    world.settle();
    assert_eq!([world.take_events(0), world.take_events(1)], [["-c"], ["-c"]]);
    world.generation(2, 2);
    world.join_present(2, &room, "d");
    world.pass(Duration::from_secs(2));
    assert_eq!(world.sees(0, &room, "a"), ["a", "b", "d"], "announcing the same generation again changes nothing");
}

#[test]
fn a_dead_owners_members_get_a_grace_period_at_its_successor() {
    for first in [true, false] {
        // If `first` is set, the next owner has a presence member of its own.
        let (mut world, room) = (World::settled(3), room_of(2, 3));
        let next = Table::build(&[NodeId(0), NodeId(1)]).owner(room.slot()).unwrap().0;
        let members: Vec<u16> = (0..2).filter(|node| first || *node != next).chain([2]).collect();
        for node in &members {
            world.join_present(*node, &room, &node.to_string());
        }
        world.settle();
        let watcher = members[0];
        world.take_events(watcher);
        // The view changes before the links to the dead node go down.
        world.view(&[0, 1]);
        world.pass(Duration::from_secs(3));
        world.cut_all(2);
        world.pass(Duration::from_secs(6));
        assert_eq!(world.take_events(watcher), Vec::<String>::new());
        assert_eq!(world.sees(watcher, &room, &watcher.to_string()).len(), members.len());
        // Failover takes a second, and the new owner first waits for the nodes to resend their members.
        world.pass(Duration::from_secs(7));
        assert_eq!(world.take_events(watcher), ["-2"]);
    }
}

#[test]
fn a_handover_does_not_extend_the_grace_period() {
    let (mut world, room) = (World::settled(4), room_of(3, 4));
    world.enter(&room, &ABC);
    world.clear_events();
    world.view(&[0, 1, 3]);
    for other in [0, 1, 3] {
        world.cut(other, 2);
    }
    world.pass(GRACE - Duration::from_secs(2));
    world.drain(3, &[0, 1, 3]);
    world.pass(Duration::from_secs(1));
    let leads = world.nodes[3].slots.slots.get(room.slot());
    assert!(matches!(leads, Some(Slot::Subscriber(_))), "the room was not handed over");
    assert!((0..2).all(|node| world.take_events(node).is_empty()));
    world.pass(Duration::from_secs(3));
    assert!((0..2).all(|node| world.take_events(node) == ["-c"]), "the handover extended the grace period");
}

#[test]
fn a_new_owner_collects_all_members_before_it_sends_the_list() {
    let (mut world, room) = with_members(2, &ABC);
    let next = Table::build(&[NodeId(0), NodeId(1)]).owner(room.slot()).unwrap();
    world.clear_events();
    world.cut_all(2);
    world.view(&[0, 1]);
    world.pass(GRACE + Duration::from_secs(1));
    for (node, id) in [(0, "a"), (1, "b")] {
        assert_eq!(world.sees(node, &room, id), ["a", "b"], "owner {next}");
        assert_eq!(world.take_events(node), ["-c"], "the remaining members must cause no leave events");
    }
}

#[test]
fn a_new_owner_without_a_list_causes_no_false_leave() {
    let all = [0, 1, 2, 3].map(NodeId);
    let room = room_of(3, 4);
    let next = Table::build(&all[..3]).owner(room.slot()).unwrap();
    let mut world = World::new(4);
    world.pass(Duration::from_secs(2));
    let members: Vec<u16> = (0..3).filter(|node| *node != next.0).collect();
    for node in &members {
        world.enter(&room, &[(*node, node.to_string().as_str())]);
    }
    for node in 0..3 {
        world.take_events(node);
        world.cut(node, 3);
    }
    world.view(&[0, 1, 2]);
    world.pass(Duration::from_secs(3));
    for node in &members {
        assert_eq!(world.take_events(*node), Vec::<String>::new(), "node {node}");
        assert_eq!(world.sees(*node, &room, &node.to_string()).len(), 2);
    }
}

#[test]
fn a_node_that_is_slow_to_see_the_new_owner_causes_only_real_leaves() {
    let all = [0, 1, 2, 3].map(NodeId);
    let room = room_of(3, 4);
    let next = Table::build(&all[..3]).owner(room.slot()).unwrap().0;
    let (slow, other) = ((next + 1) % 3, (next + 2) % 3);
    let mut world = World::new(4);
    world.pass(Duration::from_secs(2));
    for (node, id) in [(next, "next"), (slow, "slow"), (other, "goes")] {
        world.enter(&room, &[(node, id)]);
    }
    (0..3).for_each(|node| world.cut(node, 3));
    // This node's only member leaves while the room has no owner, so the node drops the room.
    world.leave_present(other, &room, "goes");
    world.clear_events();
    for (node, wait) in [(next, 0), (other, 2), (slow, 2)] {
        world.pass(Duration::from_secs(wait));
        world.view_of(node, &[0, 1, 2]);
    }
    world.pass(Duration::from_secs(2));
    assert_eq!(world.take_events(next), ["-goes"]);
    assert_eq!(world.take_events(slow), ["-goes"]);
    assert_eq!(world.sees(slow, &room, "slow"), ["next", "slow"]);
    assert_eq!(world.roster(next, &room), (vec!["next".to_owned(), "slow".to_owned()], false));
}

#[test]
fn a_missed_change_is_repaired_with_the_next_one() {
    let (mut world, room) = with_members(0, &[(0, "a"), (1, "b")]);
    world.nodes[1].refuses_control = 1;
    world.enter(&room, &[(0, "missed")]);
    world.enter(&room, &[(0, "next")]);
    assert_eq!(world.sees(1, &room, "b"), ["a", "b", "missed", "next"]);
}

#[test]
fn a_full_lane_loses_no_change_for_good() {
    let (mut world, room) = with_members(0, &[(0, "a"), (1, "b")]);
    // First the owner's change for node 1 finds the lane full, then node 1's new member on its way to the owner.
    for (to, node, id) in [(1, 0, "x"), (0, 1, "y")] {
        world.nodes[to].refuses_control = 1;
        world.enter(&room, &[(node, id)]);
        world.pass(Duration::from_secs(3));
    }
    assert_eq!(world.sees(0, &room, "a"), ["a", "b", "x", "y"]);
    assert_eq!(world.sees(1, &room, "b"), ["a", "b", "x", "y"]);
}

#[test]
fn a_member_whose_join_was_dropped_is_listed_after_its_nodes_other_members_leave() {
    let (mut world, room) = with_members(2, &[(2, "c"), (0, "a")]);
    world.nodes[2].refuses_control = 1;
    world.enter(&room, &[(0, "lost")]);
    world.leave_present(0, &room, "a");
    world.pass(Duration::from_secs(3));
    assert_eq!(world.sees(2, &room, "c"), ["c", "lost"]);
}

/// Fills a room of node 0 with `members` members, each with a four-byte id and a body of `body_bytes`. Asserts that
/// both nodes refuse one more until a member leaves.
fn assert_bound(members: usize, body_bytes: usize) {
    for node in [0, 1] {
        let (mut world, room) = (World::settled(3), room_of(0, 3));
        for n in 0..members {
            let (token, now, now_ms) = (world.token(), world.now, world.now_ms);
            let member = Member { id: format!("{n:04}").into(), body: format!("{n:0body_bytes$}").into() };
            let request_id = RequestId { shard: 0, token };
            world.nodes[0].slots.handle_join_present(&room, Want::Nothing, member, request_id, now, now_ms);
            while let Some(output) = world.nodes[0].slots.poll_output() {
                assert!(!matches!(output, Output::Answer { answer: Answer::Joined(Err(_)), .. }), "member {n}");
            }
        }
        let token = world.join_present(node, &room, "one more");
        world.settle();
        let answer = world.nodes[usize::from(node)].answers.get(&token);
        assert!(matches!(answer, Some(Answer::Joined(Err(Refusal::LimitReached)))), "node {node}");
        world.leave_present(node, &room, "one more");
        world.leave_present(0, &room, "0007");
        world.enter(&room, &[(node, "one more")]);
        assert_eq!(world.sees(node, &room, "one more").len(), members);
    }
}

#[test]
fn a_list_is_bounded_in_members_and_the_next_one_is_refused() {
    assert_bound(10_000, 4);
}

#[test]
fn a_list_is_bounded_in_bytes_and_the_next_member_is_refused() {
    assert_bound(2_048, 1_020);
}

#[test]
fn a_join_with_presence_times_out_if_the_owner_is_unreachable() {
    let (mut world, room) = (World::settled(3), room_of(0, 3));
    world.cut(0, 1);
    let token = world.join_present(1, &room, "b");
    world.pass(Duration::from_secs(6));
    let answer = world.nodes[1].answers.get(&token);
    assert!(matches!(answer, Some(Answer::Joined(Err(Refusal::Overloaded { .. })))), "{answer:?}");
}

#[derive(Clone, Debug)]
enum Step {
    Join(u16, u8),
    Leave(u16, u8),
    Cut(u16),
    Reconnect(u16),
    Refuse(u16, usize),
    View(bool),
    Carry(u16, u16),
    Perform(u16),
    Settle,
    Pass(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..3u16, 0..4u8).prop_map(|(node, client)| Step::Join(node, client)),
        4 => (0..3u16, 0..4u8).prop_map(|(node, client)| Step::Leave(node, client)),
        1 => (0..3u16).prop_map(Step::Cut),
        2 => (0..3u16).prop_map(Step::Reconnect),
        1 => (0..3u16, 1..4usize).prop_map(|(node, frames)| Step::Refuse(node, frames)),
        1 => any::<bool>().prop_map(Step::View),
        6 => (0..3u16, 0..3u16).prop_map(|(a, b)| Step::Carry(a, b)),
        4 => (0..3u16).prop_map(Step::Perform),
        2 => Just(Step::Settle),
        1 => (50..2_500u64).prop_map(Step::Pass),
    ]
}

fn run(steps: Vec<Step>) {
    let (mut world, room) = (World::settled(3), room_of(2, 3));
    let mut there: BTreeSet<(u16, String)> = BTreeSet::new();
    for step in steps {
        match step {
            Step::Join(node, client) => {
                let id = format!("{node}-{client}");
                world.join_present(node, &room, &id);
                there.insert((node, id));
            }
            Step::Leave(node, client) => {
                let id = format!("{node}-{client}");
                world.leave_present(node, &room, &id);
                there.remove(&(node, id));
            }
            Step::Cut(of) => world.cut((of + 1) % 3, (of + 2) % 3),
            Step::Reconnect(of) => world.reconnect_others(of),
            Step::Refuse(node, frames) => world.nodes[usize::from(node)].refuses_control = frames,
            // The third node, which owns the room while it is in the view, leaves or rejoins the view.
            Step::View(complete) => world.view(if complete { &[0, 1, 2] } else { &[0, 1] }),
            Step::Carry(a, b) => _ = world.carry((a, b)),
            Step::Perform(node) => _ = world.perform(node),
            Step::Settle => world.settle(),
            Step::Pass(ms) => world.pass(Duration::from_millis(ms)),
        }
    }
    for of in 0..3u16 {
        world.nodes[usize::from(of)].refuses_control = 0;
        world.reconnect_others(of);
    }
    world.view(&[0, 1, 2]);
    world.pass(Duration::from_secs(8));
    // Retry the joins that were refused while a link was down, as a client would. For the other members this changes
    // nothing.
    for (node, id) in &there {
        world.join_present(*node, &room, id);
    }
    world.pass(Duration::from_secs(2));
    let expected: BTreeSet<&str> = there.iter().map(|(_, id)| id.as_str()).collect();
    for (node, id) in &there {
        let seen = world.sees(*node, &room, id);
        assert_eq!(seen.iter().map(String::as_str).collect::<BTreeSet<_>>(), expected, "as {id} sees it");
    }
    for node in 0..3 {
        let (members, partial) = world.roster(node, &room);
        assert_eq!(members.iter().map(String::as_str).collect::<BTreeSet<_>>(), expected, "as node {node} reports it");
        assert!(!partial);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 2_000, ..schedule::exploration(64) })]

    #[test]
    fn all_members_converge_after_any_schedule(steps in proptest::collection::vec(step(), 1..80)) {
        run(steps);
    }
}
