//! A close by the server that still receives what the client has written.

use super::*;

const CLOSE_FRAME: Output = Output::CloseWebSocket(Some(1001));
const CLOSED: Output = Output::Closed(CloseReason::Draining);

fn closed(mut rig: Rig) -> Rig {
    rig.session.close_gracefully(CloseReason::Draining, rig.now);
    rig
}

#[test]
fn a_websocket_is_read_until_its_client_confirms_the_close() {
    let mut rig = closed(Rig::websocket());
    rig.session.send(text("behind the close frame"));
    rig.ws("4in flight");
    assert_eq!(rig.outputs(), [CLOSE_FRAME, received("in flight")]);
    rig.session.handle_websocket_closed(true, rig.now);
    assert_eq!(rig.outputs(), [CLOSED]);
    rig.assert_closed();
}

#[test]
fn the_wait_for_a_confirmation_is_bounded_also_during_an_upload() {
    let mut silent = closed(Rig::websocket());
    assert_eq!(silent.wait(1_999), [CLOSE_FRAME]);
    assert_eq!(silent.wait(1), [CLOSE_FRAME, CLOSED]);

    let mut uploading = closed(Rig::websocket());
    for _ in 0..3 {
        uploading.advance(1_000);
        uploading.session.handle_upload_progress(uploading.now);
    }
    assert_eq!(uploading.wait(999), [CLOSE_FRAME]);
    assert_eq!(uploading.wait(1), [CLOSE_FRAME, CLOSED]);
}

#[test]
fn a_post_is_received_after_the_close_packet_was_fetched() {
    let mut rig = Rig::polling();
    rig.session.send(text("earlier"));
    let mut rig = closed(rig);
    rig.session.send(text("later"));
    assert_eq!((rig.poll(), rig.session.last_post_deadline()), (vec![body("4earlier")], None));
    assert_eq!(rig.poll(), [body("1")]);
    assert_eq!(rig.session.handle_get(rig.now), Err(Refusal::UNKNOWN_SID));
    rig.advance(499);
    rig.session.handle_post_started().unwrap();
    rig.advance(1_000);
    rig.session.handle_post(Bytes::from_static(b"4in flight"), rig.now).unwrap();
    assert_eq!(rig.wait(0), [received("in flight"), CLOSED]);
    rig.assert_closed();
}

#[test]
fn a_distant_client_has_two_round_trips_more_for_its_last_post() {
    let mut rig = Rig::polling();
    rig.get();
    let mut rig = closed(rig);
    assert_eq!((rig.wait(300), rig.poll()), (vec![body("6")], vec![body("1")]));
    assert_eq!([rig.wait(1_099), rig.wait(1)], [vec![], vec![CLOSED]]);
}

#[test]
fn a_client_that_polls_late_still_gets_its_output_but_is_no_longer_read() {
    let mut rig = Rig::polling();
    rig.session.send(text("earlier"));
    let mut rig = closed(rig);
    rig.advance(2_000);
    assert!(!rig.session.is_closing_gracefully());
    rig.post("4too late").unwrap();
    assert_eq!([rig.poll(), rig.poll()], [vec![body("4earlier")], vec![body("1"), CLOSED]]);
}

#[test]
fn the_close_waits_for_an_upgrade_and_receives_what_the_client_has_queued() {
    let mut rig = closed(Rig::probing());
    assert_eq!(rig.poll(), [body("6")]);
    rig.session.send(text("meanwhile"));
    rig.ws("5");
    rig.ws("4queued");
    assert_eq!(rig.outputs(), [Output::Upgraded, sent("meanwhile"), CLOSE_FRAME, received("queued")]);
}

#[test]
fn the_close_packet_follows_an_upgrade_that_fails() {
    let mut rig = closed(Rig::probing());
    rig.session.handle_websocket_closed(false, rig.now);
    assert_eq!(rig.poll(), [body("1")]);
    assert_eq!(rig.wait(500), [CLOSED]);
}

#[test]
fn an_ordinary_close_ends_the_wait_and_keeps_the_first_reason() {
    let mut rig = closed(Rig::websocket());
    rig.session.close(CloseReason::ServerClose, rig.now);
    assert_eq!(rig.outputs().last(), Some(&CLOSED));
    rig.assert_closed();
}
