//! Tests how received messages are classified and timed.

use super::*;
use crate::worker::messages::PublisherTotals;
use crate::worker::tests::spec;

const RUN: u32 = 9;
const PLACEMENT: Placement = Placement { room: 0, target: 0, slow: false };

struct Member {
    spec: Spec,
    placement: Placement,
    tracker: Tracker,
    receiving: Receiving,
}

impl Member {
    fn new(spec: Spec, placement: Placement) -> Member {
        let mut tracker = Tracker::default();
        tracker.sessions().handle_ready(0);
        tracker.reset(spec.publishers_per_room());
        Member { spec, placement, tracker, receiving: Receiving::new(Some(RUN), true) }
    }

    /// Receives at 5 ms a message scheduled for 1 ms. Returns whether it was new.
    fn receive(&mut self, run: u32, publisher: u16, seq: u32) -> bool {
        let mut packet = b"42[\"m\",\"".to_vec();
        Marker { run, publisher, seq, intended_ns: 1_000_000 }.put(&mut packet, 64);
        let Member { spec, placement, tracker, receiving } = self;
        receiving.handle_message(spec, *placement, tracker, &packet, 5_000_000).is_some()
    }

    fn settle(self, sent: u32, refused: &[u32]) -> ReceiveResult {
        let mut losses = Losses::default();
        losses.add(
            &self.tracker,
            0,
            &PublisherTotals { sent, refused: refused.to_vec(), ..PublisherTotals::default() },
        );
        self.receiving.settle([(self.placement, &self.tracker)].into_iter(), losses)
    }
}

#[test]
fn a_message_of_another_run_or_unknown_publisher_is_foreign() {
    let mut member = Member::new(spec(), PLACEMENT);
    assert!(!member.receive(RUN - 1, 0, 0));
    assert!(!member.receive(RUN, 1, 0));
    let unmarked = b"42[\"m\",\"hello\"]";
    assert!(member.receiving.handle_message(&member.spec, PLACEMENT, &mut member.tracker, unmarked, 1).is_none());
    assert!(member.receive(RUN, 0, 0));
    let settled = member.settle(1, &[]);
    assert_eq!((settled.foreign, settled.delivered, settled.lost, settled.duplicated), (3, 1, 0, 0));
}

#[test]
fn a_message_of_another_room_is_foreign() {
    let two_rooms = Spec { rooms: 2, publishers: 4, ..spec() };
    let mut member = Member::new(two_rooms, Placement { room: 1, target: 0, slow: false });
    assert!(member.receive(RUN, 1, 0) && member.receive(RUN, 3, 0));
    assert!(!member.receive(RUN, 0, 0) && !member.receive(RUN, 2, 0));
    assert_eq!(member.settle(0, &[]).foreign, 2);
}

#[test]
fn latency_counts_from_the_intended_time_and_separates_local_from_remote() {
    let targets = ["127.0.0.1:1", "127.0.0.1:2"].map(|at| crate::client::Endpoint::plain(at.parse().unwrap())).to_vec();
    let mut member = Member::new(Spec { targets, publishers: 2, ..spec() }, PLACEMENT);
    member.receive(RUN, 0, 0);
    member.receive(RUN, 1, 0);
    member.receive(RUN, 1, 1);
    let settled = member.settle(1, &[]);
    assert_eq!((settled.local.count(), settled.remote.count()), (1, 2));
    assert!((settled.remote.max_ms() - 4.0).abs() < 0.01);
    assert_eq!(settled.slowest[&1], [4000, 4000]);
}

#[test]
fn everything_is_counted_once() {
    let mut member = Member::new(spec(), PLACEMENT);
    for seq in [0, 2, 1, 1, 5] {
        member.receive(RUN, 0, seq);
    }
    let settled = member.settle(8, &[4, 7]);
    assert_eq!((settled.delivered, settled.duplicated, settled.reordered), (4, 1, 1));
    assert_eq!(settled.lost, 2, "3 and 6");
}

#[test]
fn between_phases_everything_is_foreign() {
    let mut member = Member::new(spec(), PLACEMENT);
    member.receiving = Receiving::new(None, true);
    assert!(!member.receive(RUN, 0, 0));
    assert_eq!(member.receiving.counts().delivered, 0);
}

#[test]
fn a_slow_reader_is_counted_apart_whatever_it_reads() {
    let mut member = Member::new(spec(), Placement { slow: true, ..PLACEMENT });
    assert!(!member.receive(RUN, 0, 0) && !member.receive(RUN - 1, 0, 5));
    member.receiving.handle_disconnect(member.placement, "closed by the server");
    let settled = member.settle(0, &[]);
    assert_eq!((settled.slow.delivered, settled.slow.cut), (2, 1));
    assert_eq!((settled.delivered, settled.foreign, settled.disconnects), (0, 0, 0));
}

#[test]
fn a_presence_notification_is_not_foreign() {
    let mut member = Member::new(spec(), PLACEMENT);
    let notice = br#"42["room:joined",{"room":"r","member":{"id":"x"}}]"#;
    assert!(member.receiving.handle_message(&member.spec, PLACEMENT, &mut member.tracker, notice, 1).is_none());
    let settled = member.settle(0, &[]);
    assert_eq!((settled.notices, settled.foreign), (1, 0));
}

#[test]
fn a_gap_notice_announces_only_the_messages_in_its_place() {
    let mut member = Member::new(spec(), PLACEMENT);
    let notice = br#"42["room:gap",{"room":"r","epoch":"e","offset":1}]"#;
    for seq in [Some(1), None, Some(5), Some(7), None, Some(8), Some(10), None] {
        match seq {
            Some(seq) => _ = member.receive(RUN, 0, seq),
            None => _ = member.receiving.handle_message(&member.spec, PLACEMENT, &mut member.tracker, notice, 1),
        }
    }
    let settled = member.settle(13, &[3]);
    assert_eq!((settled.gaps, settled.notices), (3, 0));
    assert_eq!((settled.lost, settled.lost_announced), (7, 4), "0, 6 and 9 were lost silently");
}
