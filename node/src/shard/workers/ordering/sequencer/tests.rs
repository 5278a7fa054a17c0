//! Tests of the ways in which markers and frames meet, or fail to.

use super::*;
use crate::{formats::envelope::tests::frame_of, worker::publish_id};

const A: LinkId = LinkId(0);
const B: LinkId = LinkId(1);
const CLIENT: ConnKey = ConnKey { index: 0, serial: 0 };

fn room(name: &str) -> RoomKey {
    RoomKey::new("/", name)
}

fn frame(name: &str, offset: u64, worker: &str, number: u64) -> Arc<Frame> {
    let id = publish_id(worker, number).into();
    Arc::new(Frame { room: room(name), id, ..frame_of("/", offset, bytes::Bytes::new()) })
}

/// The workers `a` and `b`, whose markers start at 1 and 11.
fn linked() -> (Sequencer, Instant) {
    let mut sequencer = Sequencer::default();
    sequencer.link(A, "a".into(), 0);
    sequencer.link(B, "b".into(), 10);
    (sequencer, clock::now())
}

#[test]
fn old_frames_whose_markers_were_lost_do_not_follow_a_subscription() {
    let (mut sequencer, now) = linked();
    sequencer.note_lost(A, 1);
    assert_eq!(sequencer.subscribed(&room("r"), &[frame("r", 1, "a", 1), frame("r", 2, "a", 2)], now), 1);
}

#[test]
fn markers_are_due_in_the_order_of_their_frames() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.open_marker(A, 1, r.clone(), now + TIMEOUT);
    sequencer.push(frame("r", 1, "b", 11), now);
    sequencer.push(frame("r", 2, "a", 1), now);
    assert!(sequencer.release(&r, now).is_none() && !sequencer.is_due(A, 1, &r));
    sequencer.open_marker(B, 11, r.clone(), now + TIMEOUT);
    assert!(sequencer.is_due(B, 11, &r) && sequencer.close_marker(B, 11, &r).is_some());
    assert!(sequencer.is_due(A, 1, &r) && sequencer.close_marker(A, 1, &r).is_some());
    assert!(sequencer.sweep(now + TIMEOUT).is_empty() && sequencer.is_idle());
}

#[test]
fn a_marker_without_a_frame_is_due_at_the_next_frame_or_after_the_timeout() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.open_marker(A, 1, r.clone(), now + TIMEOUT);
    assert!(!sequencer.is_overdue(A, 1, now) && sequencer.is_overdue(A, 1, now + TIMEOUT));
    sequencer.push(frame("r", 1, "a", 2), now);
    assert!(sequencer.is_due(A, 1, &r) && sequencer.close_marker(A, 1, &r).is_none());
}

#[test]
fn a_frame_that_outwaits_its_marker_is_delivered_once() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.push(frame("r", 1, "a", 1), now);
    assert!(sequencer.release(&r, now + TIMEOUT).is_some_and(|release| release.only.is_none() && release.timed_out));
    assert!(!sequencer.open_marker(A, 1, r, now + TIMEOUT));
}

#[test]
fn a_queued_frame_that_a_merge_has_renumbered_is_delivered_once() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.push(frame("r", 1, "a", 1), now);
    let copy = Arc::new(Frame { n: 4, ..Frame::clone(&frame("r", 1, "a", 1)) });
    assert_eq!(sequencer.subscribed(&r, &[frame("r", 3, "c", 1), copy], now), 1);
    let released = std::iter::from_fn(|| sequencer.release(&r, now + TIMEOUT));
    assert_eq!(Vec::from_iter(released.map(|release| release.frame.n)), [4]);
}

#[test]
fn a_frame_that_precedes_the_first_link_of_its_sender_is_delivered_once() {
    let (mut sequencer, now, r) = (Sequencer::default(), clock::now(), room("r"));
    sequencer.push(frame("r", 1, "a", 1), now);
    assert!(sequencer.release(&r, now).is_some());
    sequencer.link(A, "a".into(), 0);
    assert_eq!([1, 2].map(|number| sequencer.open_marker(A, number, r.clone(), now + TIMEOUT)), [false, true]);
}

#[test]
fn a_frame_of_another_room_does_not_replace_a_marker() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.push(frame("r", 1, "a", 1), now);
    assert!(sequencer.release(&r, now + TIMEOUT).is_some());
    assert!(sequencer.open_marker(A, 1, room("s"), now + TIMEOUT));
}

#[test]
fn a_frame_from_before_the_link_does_not_wait() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.push(frame("r", 1, "b", 10), now);
    assert!(sequencer.release(&r, now).is_some_and(|release| release.only.is_none() && !release.timed_out));
}

#[test]
fn a_late_frame_reaches_only_sockets_that_joined_with_history_after_its_marker() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    for number in [1, 2] {
        sequencer.open_marker(A, number, r.clone(), now + TIMEOUT);
    }
    sequencer.close_marker(A, 1, &r);
    sequencer.add_joiner(&r, CLIENT, 0, now);
    sequencer.close_marker(A, 2, &r);
    for (number, recipients) in [(1, vec![CLIENT]), (2, Vec::new())] {
        sequencer.push(frame("r", number, "a", number), now);
        assert_eq!(sequencer.release(&r, now).unwrap().only, Some(recipients));
    }
}

#[test]
fn history_ends_before_the_first_frame_whose_marker_is_undelivered() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.open_marker(A, 1, r.clone(), now + TIMEOUT);
    let history = [frame("r", 1, "b", 9), frame("r", 2, "a", 1), frame("r", 3, "b", 10)];
    for _ in 0..2 {
        assert_eq!(sequencer.subscribed(&r, &history, now), 1);
    }
    assert!(sequencer.close_marker(A, 1, &r).is_some());
    assert_eq!(sequencer.release(&r, now).unwrap().frame.n, 3);
    assert!(!sequencer.has_frames(&r));
}

#[test]
fn a_marker_skips_a_socket_that_has_its_message_from_a_second_longer_read() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    let history = [frame("r", 1, "b", 9), frame("r", 2, "a", 2), frame("r", 3, "a", 3)];
    assert_eq!([&history[2..], &history].map(|read| sequencer.subscribed(&r, read, now)), [0, 2]);
    sequencer.note_shown(&r, CLIENT, history[..2].iter().map(Arc::as_ref));
    sequencer.sweep(now);
    assert_eq!([1, 2, 3].map(|number| sequencer.shown(A, number, &r).next()), [Some(CLIENT), Some(CLIENT), None]);
}

#[test]
fn workers_that_wait_for_each_other_are_released() {
    let ((mut sequencer, now), oldest) = (linked(), BTreeMap::from([(A, 1), (B, 11)]));
    for (link, number, name) in [(A, 1, "r"), (A, 2, "s"), (B, 11, "s"), (B, 12, "r")] {
        sequencer.open_marker(link, number, room(name), now + TIMEOUT);
    }
    sequencer.push(frame("r", 1, "b", 12), now);
    assert!(!sequencer.break_cycle(&oldest, now));
    sequencer.push(frame("s", 1, "a", 2), now);
    assert!(sequencer.break_cycle(&oldest, now) && sequencer.is_overdue(A, 1, now));
}

#[test]
fn a_marker_without_a_frame_is_unconfirmed_until_the_history_has_it() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.open_marker(A, 2, r.clone(), now + TIMEOUT);
    sequencer.close_marker(A, 2, &r);
    sequencer.confirm(A, &r, &[frame("r", 1, "a", 1), frame("r", 2, "b", 11)], true);
    assert!(sequencer.is_unconfirmed(A, &r, now) && !sequencer.is_unconfirmed(A, &r, now + TIMEOUT));
    sequencer.confirm(A, &r, &[frame("r", 3, "a", 2)], false);
    assert!(!sequencer.is_unconfirmed(A, &r, now));
}

#[test]
fn a_marker_waits_briefly_while_some_stores_fail_and_not_at_all_while_all_do() {
    let (mut sequencer, now) = linked();
    sequencer.open_marker(A, 1, room("r"), now + REMOTE_TIMEOUT);
    sequencer.set_store_faults(StoreFaults::Some);
    sequencer.sweep(now);
    assert!(!sequencer.is_overdue(A, 1, now) && sequencer.is_overdue(A, 1, now + TIMEOUT_IN_FAULT));
    sequencer.set_store_faults(StoreFaults::All);
    assert!(sequencer.is_overdue(A, 1, now));
}

#[test]
fn a_marker_does_not_time_out_while_earlier_frames_keep_arriving() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    for number in [1, 2] {
        sequencer.open_marker(A, number, r.clone(), now + TIMEOUT);
    }
    sequencer.push(frame("r", 1, "a", 1), now + TIMEOUT / 2);
    sequencer.close_marker(A, 1, &r);
    assert!(!sequencer.is_overdue(A, 2, now + TIMEOUT) && sequencer.is_overdue(A, 2, now + 2 * TIMEOUT));
}

/// Links the worker `a` again.
fn relink(sequencer: &mut Sequencer) -> LinkId {
    let before = sequencer.resume_after("a").unwrap();
    sequencer.link(LinkId(2), "a".into(), before);
    LinkId(2)
}

#[test]
fn a_frame_waits_for_the_marker_that_its_worker_resends() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.unlink(A, true);
    sequencer.push(frame("r", 1, "a", 1), now);
    assert!(sequencer.release(&r, now).is_none());
    let link = relink(&mut sequencer);
    assert!(sequencer.open_marker(link, 1, r.clone(), now + TIMEOUT) && sequencer.close_marker(link, 1, &r).is_some());
}

#[test]
fn a_long_break_delays_one_frame_and_repeats_none() {
    let ((mut sequencer, now), r) = (linked(), room("r"));
    sequencer.unlink(A, true);
    sequencer.push(frame("r", 1, "a", 1), now);
    let later = now + TIMEOUT.saturating_sub(AWAITED_MARGIN);
    sequencer.push(frame("r", 2, "a", 2), later);
    assert!(sequencer.release(&r, later).is_some() && sequencer.release(&r, later).is_some());
    let link = relink(&mut sequencer);
    assert_eq!(
        [1, 2, 3].map(|number| sequencer.open_marker(link, number, r.clone(), now + TIMEOUT)),
        [false, false, true]
    );
}

#[test]
fn a_marker_of_another_node_waits_until_that_node_has_given_up_its_publish() {
    assert!(REMOTE_TIMEOUT > mesh::slot::Limits::default().patience);
}
