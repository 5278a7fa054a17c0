//! Tests of what a session accepts only after `tolerate_violations`.

use super::*;

fn tolerant(mut rig: Rig) -> Rig {
    rig.session.tolerate_violations();
    rig
}

#[test]
fn a_poll_takes_the_place_of_a_pending_one() {
    let mut strict = Rig::polling();
    strict.get();
    assert!(!strict.session.release_overlapped_poll());
    assert_eq!(strict.session.handle_get(strict.now), Err(Refusal::EMPTY));

    let mut rig = tolerant(Rig::polling());
    rig.get();
    assert!(rig.session.release_overlapped_poll());
    assert_eq!(rig.outputs(), [body("6")]);
    rig.session.send(text("a"));
    assert_eq!(rig.poll(), [body("4a")]);
}

#[test]
fn the_packets_after_an_aborted_poll_wait_for_the_next() {
    let mut rig = tolerant(Rig::polling());
    rig.get();
    rig.session.handle_get_aborted();
    rig.session.send(text("a"));
    assert_eq!(rig.outputs(), []);
    assert_eq!(rig.poll(), [body("4a")]);
}

#[test]
fn posts_overlap_up_to_a_limit() {
    let mut rig = tolerant(Rig::polling());
    for _ in 0..OVERLAPPING_POSTS_MAX {
        rig.session.handle_post_started().unwrap();
    }
    rig.session.handle_post("4a".into(), rig.now).unwrap();
    assert_eq!(rig.outputs(), [received("a")]);
    rig.session.handle_post_started().unwrap();
    assert_eq!(rig.session.handle_post_started(), Err(Refusal::EMPTY));
    assert!(rig.session.is_closed());
}

#[test]
fn an_empty_post_is_ignored() {
    assert_eq!(Rig::polling().post(""), Err(Refusal::BAD_REQUEST));
    let mut rig = tolerant(Rig::polling());
    assert_eq!((rig.post(""), rig.outputs()), (Ok(()), vec![]));
}

#[test]
fn a_ping_is_ignored_only_on_a_websocket() {
    let mut rig = tolerant(Rig::upgraded());
    rig.ws("2");
    assert_eq!(rig.outputs(), []);
    assert_eq!(tolerant(Rig::polling()).post("2"), Err(Refusal::BAD_REQUEST));
}
