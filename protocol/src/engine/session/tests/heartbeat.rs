//! Heartbeat tests, with a ping interval of 300 ms and a timeout of 200 ms.

use super::*;

const PING: Output = Output::WebSocket(Packet::Ping(ByteString::new()));

#[test]
fn the_server_pings_after_the_interval() {
    let mut rig = Rig::websocket();
    assert_eq!(rig.wait(299), []);
    assert_eq!(rig.wait(1), [PING]);
}

#[test]
fn pinged_at_reports_the_outstanding_ping() {
    let mut rig = Rig::websocket();
    assert_eq!(rig.session.pinged_at(), None);
    rig.advance(300);
    let pinged_at = rig.now;
    rig.advance(150);
    assert_eq!(rig.session.pinged_at(), Some(pinged_at));
    rig.ws("3");
    assert_eq!(rig.session.pinged_at(), None);
}

#[test]
fn the_next_ping_comes_an_interval_after_the_pong() {
    let mut rig = Rig::websocket();
    assert_eq!(rig.wait(300), [PING]);
    rig.advance(150);
    rig.ws("3");
    assert_eq!(rig.wait(299), []);
    assert_eq!(rig.wait(1), [PING]);
}

#[test]
fn a_client_that_replies_to_pings_stays_connected() {
    for mut rig in [Rig::websocket(), Rig::upgraded()] {
        for _ in 0..1000 {
            assert_eq!(rig.wait(300), [PING]);
            rig.advance(199);
            rig.ws("3");
        }
        assert!(!rig.session.is_closed());
    }
}

#[test]
fn an_unanswered_ping_closes_the_websocket() {
    let mut rig = Rig::websocket();
    assert_eq!(rig.wait(499), [PING]);
    assert_eq!(rig.wait(1), [Output::CloseWebSocket(None), Output::Closed(CloseReason::PingTimeout)]);
    rig.assert_closed();
}

#[test]
fn the_ping_travels_in_the_open_poll() {
    let mut rig = Rig::polling();
    rig.get();
    assert_eq!(rig.wait(300), [body("2")]);
    assert_eq!(rig.post("3"), Ok(()));
    rig.get();
    assert_eq!(rig.wait(299), []);
    assert_eq!(rig.wait(1), [body("2")]);
}

#[test]
fn without_an_open_poll_the_ping_waits_for_the_next_one() {
    let mut rig = Rig::polling();
    assert_eq!(rig.wait(400), []);
    assert_eq!(rig.poll(), [body("2")]);
}

#[test]
fn a_polling_client_that_does_not_answer_is_closed_and_its_poll_released() {
    let mut rig = Rig::polling();
    rig.get();
    assert_eq!(rig.wait(300), [body("2")]);
    rig.get();
    assert_eq!(rig.wait(200), [body("1"), Output::Closed(CloseReason::PingTimeout)]);
    rig.assert_closed();
}

#[test]
fn a_client_that_went_silent_without_a_poll_is_closed() {
    let mut rig = Rig::polling();
    assert_eq!(rig.wait(500), [Output::Closed(CloseReason::PingTimeout)]);
}

#[test]
fn a_ping_from_the_client_closes_the_session() {
    for ping in ["2", "2probe", "2x"] {
        let mut rig = Rig::websocket();
        rig.ws(ping);
        assert_eq!(rig.outputs(), [Output::CloseWebSocket(Some(1002)), Output::Closed(CloseReason::TransportError)]);
        rig.assert_closed();
        let mut rig = Rig::polling();
        rig.get();
        assert_eq!(rig.post(ping), Err(Refusal::BAD_REQUEST));
        assert_eq!(rig.outputs(), [body("1"), Output::Closed(CloseReason::TransportError)]);
        rig.assert_closed();
    }
}

#[test]
fn an_unsolicited_pong_does_not_delay_the_ping() {
    let mut rig = Rig::websocket();
    rig.advance(200);
    rig.ws("3");
    assert_eq!(rig.wait(100), [PING]);
}

#[test]
fn an_unsolicited_pong_allows_an_interval_and_a_timeout_until_the_next() {
    let mut rig = Rig::websocket();
    for pause in [100, 499, 250, 499, 10, 290] {
        rig.advance(pause);
        rig.ws("3");
    }
    rig.advance(499);
    assert!(!rig.session.is_closed());
    rig.advance(1);
    assert!(rig.session.is_closed());
}

#[test]
fn only_the_first_message_after_a_ping_restarts_the_timeout() {
    let mut rig = Rig::websocket();
    rig.advance(300);
    let pinged_at = rig.now;
    for _ in 0..2 {
        rig.advance(150);
        rig.ws("4hello");
    }
    rig.advance(49);
    assert_eq!((rig.session.is_closed(), rig.session.pinged_at()), (false, Some(pinged_at)));
    rig.advance(1);
    assert!(rig.session.is_closed());
}

#[test]
fn a_late_timer_does_not_shorten_the_ping_timeout() {
    let mut rig = Rig::websocket();
    rig.now += Duration::from_secs(5);
    rig.session.handle_timeout(rig.now);
    assert_eq!(rig.outputs(), [PING]);
    rig.advance(199);
    rig.ws("3");
    assert!(!rig.session.is_closed());
}

#[test]
fn an_early_timer_does_nothing() {
    let mut rig = Rig::websocket();
    let due = rig.session.poll_timeout();
    rig.session.handle_timeout(rig.now);
    assert_eq!(rig.outputs(), []);
    assert_eq!(rig.session.poll_timeout(), due);
}

#[test]
fn the_ping_is_repeated_while_an_upload_progresses() {
    let mut rig = Rig::websocket();
    rig.advance(300);
    for _ in 0..5 {
        assert_eq!(rig.outputs(), [PING]);
        rig.session.handle_upload_progress(rig.now);
        rig.advance(200);
    }
    assert_eq!(rig.wait(200).last(), Some(&Output::Closed(CloseReason::PingTimeout)));
}

#[test]
fn an_upgrade_waits_for_an_upload_that_progresses() {
    let mut rig = Rig::probing();
    for _ in 0..150 {
        rig.session.handle_upload_progress(rig.now);
        rig.advance(100);
    }
    rig.ws("5");
    assert_eq!(rig.outputs().first(), Some(&Output::Upgraded));
}
