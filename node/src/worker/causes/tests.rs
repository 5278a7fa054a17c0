//! Tests how links wait for causally earlier operations, on the simulated clock.

use std::pin::Pin;

use bytestring::ByteString;
use futures_util::FutureExt as _;

use super::*;
use crate::{
    runtime::simulated,
    worker::command::{BulkAction, Change, Target},
};

const EFFECT: u64 = 1;
const CAUSE: u64 = 2;
const SIBLING: u64 = 3;

struct Scene {
    causes: Causes,
    metrics: Metrics,
}

impl Scene {
    fn new() -> Scene {
        simulated::begin(0, clock::now());
        Scene { causes: Causes::default(), metrics: Metrics::new(&[]) }
    }

    fn link(&self, source: u64, node: u16) -> Sender<'_> {
        let sender = self.causes.link(source, 0, true);
        sender.set_node(NodeId(node));
        sender
    }

    /// Measures for how many milliseconds a link pauses if the operation `cause`, on which it depends, never arrives.
    fn wait(&self, cause: Cause) -> u64 {
        millis(pin!(self.link(EFFECT, 1).wait_for(vec![cause], &self.metrics)))
    }
}

fn millis(mut future: Pin<&mut impl Future>) -> u64 {
    let is_done = |_: &u64| future.as_mut().now_or_never().is_some() || (simulated::advance(1), false).1;
    (0..5_000).find(is_done).expect("the wait does not end")
}

fn pass(sender: &mut Sender<'_>, position: u64) {
    sender.collect(position);
    sender.begin_flush();
    sender.end_flush();
}

#[test]
fn a_stamp_names_what_is_new_and_recent_of_other_stamped_senders() {
    let scene = Scene::new();
    let mut senders = [scene.link(EFFECT, 1), scene.link(CAUSE, 2), scene.causes.link(SIBLING, 0, false)];
    senders.iter_mut().for_each(|sender| pass(sender, 5));
    let (stamp, version) = scene.causes.stamp(EFFECT, Version::default());
    assert_eq!((stamp, scene.causes.stamp(EFFECT, version).0), (vec![(CAUSE, 5)], vec![]));
    pass(&mut senders[1], 6);
    assert_eq!(scene.causes.stamp(EFFECT, version).0, [(CAUSE, 6)]);
    simulated::advance(10_000);
    assert_eq!(scene.causes.stamp(EFFECT, version).0, []);
}

#[test]
fn a_link_waits_until_its_causes_are_passed_on_or_their_link_ends() {
    let scene = Scene::new();
    let (mut effect, mut cause) = (scene.link(EFFECT, 1), scene.link(CAUSE, 2));
    let mut wait = pin!(effect.wait_for(vec![(CAUSE, 2), (SIBLING, 1)], &scene.metrics));
    pass(&mut cause, 1);
    assert!(wait.as_mut().now_or_never().is_none());
    pass(&mut cause, 2);
    assert!(wait.as_mut().now_or_never().is_none(), "a sender that has not linked yet is awaited too");
    drop(scene.link(SIBLING, 2));
    assert!(wait.now_or_never().is_some());
    assert_eq!((scene.metrics.worker_causes_skipped.get(), scene.metrics.worker_cause_timeouts.get()), (1, 0));
}

#[test]
fn a_late_instance_is_exempt_for_ten_seconds_and_until_it_has_delivered() {
    let scene = Scene::new();
    let (mut cause, _sibling, _other) = (scene.link(CAUSE, 2), scene.link(SIBLING, 2), scene.link(4, 3));
    assert_eq!([(CAUSE, 1), (SIBLING, 1), (4, 1)].map(|cause| scene.wait(cause)), [260, 0, 260]);
    pass(&mut cause, 1);
    assert_eq!(scene.wait((CAUSE, 2)), 0);
    simulated::advance(10_000);
    assert_eq!(scene.wait((CAUSE, 3)), 0);
    pass(&mut cause, 2);
    assert_eq!(scene.wait((CAUSE, 3)), 260);
    assert_eq!(scene.metrics.worker_cause_timeouts.get(), 3);
}

#[test]
fn overlapping_waits_count_once_and_a_tenth_of_idle_time_refills_the_time_budget() {
    let (mut allowance, start) = (allowance::Allowance::default(), clock::now());
    let at = |ms| start + Duration::from_millis(ms);
    let mut charge = |ms: u64| allowance.charge(at(ms), at(ms + 10));
    assert!(!(0..20).any(|tick| charge(10 * tick) | charge(10 * tick)));
    assert_eq!((0..25).position(|tick| charge(1_200 + 10 * tick)), Some(14));
}

#[test]
fn a_pause_of_this_node_blames_no_sender() {
    let scene = Scene::new();
    let (mut effect, _cause) = (scene.link(EFFECT, 1), scene.link(CAUSE, 2));
    let mut wait = pin!(effect.wait_for(vec![(CAUSE, 1)], &scene.metrics));
    assert!(wait.as_mut().now_or_never().is_none());
    simulated::advance(3_000);
    assert_eq!(millis(wait), 230);
}

#[test]
fn short_waits_add_up_unless_the_link_keeps_up_with_its_input() {
    for (keeps_up, timeouts) in [(true, 0), (false, 1)] {
        let scene = Scene::new();
        let (mut effect, mut cause) = (scene.link(EFFECT, 1), scene.link(CAUSE, 2));
        for position in 1..=100 {
            if keeps_up {
                effect.note_drained();
            }
            let mut wait = pin!(effect.wait_for(vec![(CAUSE, position)], &scene.metrics));
            if wait.as_mut().now_or_never().is_none() {
                simulated::advance(5);
                pass(&mut cause, position);
                assert!(wait.now_or_never().is_some());
            }
        }
        assert_eq!(scene.metrics.worker_cause_timeouts.get(), timeouts);
    }
}

#[test]
fn a_busy_link_is_awaited_for_a_second() {
    let scene = Scene::new();
    let mut cause = scene.link(CAUSE, 2);
    cause.set_busy(true);
    assert_eq!(scene.wait((CAUSE, 1)), 1_000);
}

#[test]
fn a_worker_yields_to_the_backlog_of_a_stall_but_not_to_steady_traffic() {
    let scene = Scene::new();
    let mut peer = scene.link(CAUSE, 2);
    let mut yields = |gap, stays_busy| {
        peer.set_busy(false);
        simulated::advance(gap);
        peer.set_busy(true);
        peer.set_busy(stays_busy);
        millis(pin!(scene.causes.backlog_passed()))
    };
    assert_eq!([yields(300, false), yields(300, true)], [1, 50]);
    let steady = [(); 10].map(|()| yields(10, false));
    assert_eq!((&steady[5..], yields(10, true)), (&[0; 5][..], 0));
    peer.set_busy(false);
    simulated::advance(300);
    scene.causes.note_stall();
    assert_eq!(millis(pin!(scene.causes.backlog_passed())), 5);
}

#[test]
fn timed_out_bulk_operations_are_kept_up_to_a_size_limit_and_until_they_are_applied() {
    let (scene, room) = (Scene::new(), ByteString::from("r".repeat(300 << 10)));
    let leave = |position| {
        let action = BulkAction::Membership(Change::Leave(vec![room.clone()]));
        Arc::new(Bulk { target: Target::default(), action, position })
    };
    let mut cause = scene.link(CAUSE, 2);
    assert!(scene.causes.overtake(CAUSE, &[1, 2, 3].map(leave), 1 << 20));
    let arrived = leave(1);
    cause.note_removal(&arrived);
    cause.collect(1);
    cause.end_flush();
    assert_eq!(scene.causes.affected_by(EFFECT, ChangedRooms::from(&*leave(9)))[0].1.len(), 3);
    assert_eq!([1, 4].map(|position| scene.causes.is_overtaken((CAUSE, position))), [true, false]);
    drop(arrived);
    assert!(scene.causes.overtake(CAUSE, &[leave(4)], 1 << 20));
    assert_eq!(scene.causes.affected_by(EFFECT, ChangedRooms::from(&*leave(9)))[0].1.len(), 3);
    assert!(!scene.causes.overtake(CAUSE, &[leave(5)], 1 << 20));
    assert!(scene.causes.affected_by(EFFECT, ChangedRooms::from(&*leave(9))).is_empty());
}
