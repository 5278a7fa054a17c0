//! Tests of deferred handler results, using the fixture of `calls::tests`.

use super::tests::Fixture;

#[test]
fn a_deferred_result_delays_only_its_own_socket() {
    let mut fixture = Fixture::new(false);
    let (slow, quick) = (fixture.connect(), fixture.connect());
    fixture.post(&slow, "42[\"later\"]\x1e42[\"echo\",1]\x1e42[\"later\"]\x1e42[\"echo\",2]");
    fixture.post(&quick, "42[\"echo\",3]");
    assert_eq!(fixture.poll(&quick).unwrap(), "42[\"back\",3]");
    assert_eq!(fixture.handler.calls(), ["later []", "echo [3]"]);
    fixture.complete_deferred(Some("one"));
    assert_eq!(fixture.poll(&slow).unwrap(), "42[\"back\",\"one\"]\x1e42[\"back\",1]");
    fixture.complete_deferred(Some("two"));
    assert_eq!(fixture.poll(&slow).unwrap(), "42[\"back\",\"two\"]\x1e42[\"back\",2]");
    assert_eq!(fixture.gateway.queues.bytes(), 0);
}

#[test]
fn another_namespace_of_the_same_connection_is_not_delayed() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "40/chat\x1e42[\"later\"]\x1e42[\"echo\",1]\x1e42/chat,[\"echo\",2]");
    let body = fixture.poll(&sid).unwrap();
    assert!(body.ends_with("42/chat,[\"back\",2]") && !body.contains("42[\"back\",1]"), "{body}");
}

#[test]
fn a_dropped_deferred_result_leaves_the_event_unhandled() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "421[\"later\"]\x1e42[\"echo\"]");
    fixture.complete_deferred(None);
    let body = fixture.poll(&sid).unwrap();
    assert!(body.contains("\"code\":\"unhandled_event\"") && body.ends_with("42[\"back\"]"), "{body}");
}

#[test]
fn a_disconnect_discards_queued_events_and_the_late_reply() {
    let (mut fixture, sid) = Fixture::connected();
    fixture.post(&sid, "42[\"later\"]\x1e42[\"echo\",1]\x1e41");
    assert_eq!(fixture.gateway.queues.bytes(), 0);
    fixture.complete_deferred(Some("late"));
    assert_eq!(fixture.poll(&sid), None);
    assert_eq!(fixture.handler.calls(), ["later []", "disconnect / Left"]);
}

#[test]
fn a_panic_in_a_deferred_result_closes_only_that_connection() {
    let mut fixture = Fixture::new(false);
    let (clumsy, careful) = (fixture.connect(), fixture.connect());
    fixture.post(&clumsy, "42[\"later\"]");
    fixture.complete_deferred(Some("panic"));
    assert_eq!(fixture.poll(&clumsy).as_deref(), Some("1"));
    assert!(!fixture.is_open(&clumsy) && fixture.is_open(&careful));
}

#[test]
fn a_deferred_admission_admits_or_refuses_the_client() {
    let mut fixture = Fixture::new(false);
    for (value, answer) in [(Some("ann"), "40{\"sid\""), (None, "44{\"data\":{\"code\":\"forgotten\"}")] {
        let sid = fixture.open();
        fixture.post(&sid, "40{\"wait\":1}");
        assert!(fixture.handler.calls().is_empty());
        fixture.complete_deferred(value);
        let body = fixture.poll(&sid).unwrap();
        assert!(body.starts_with(answer), "{body}");
        fixture.handler.calls();
    }
}

/// The stock client sends a second CONNECT, without a DISCONNECT, if `connect()` is called while the first is pending.
#[test]
fn a_newer_connect_supersedes_a_pending_one() {
    let mut fixture = Fixture::new(false);
    let sid = fixture.open();
    fixture.post(&sid, "40{\"wait\":1}\x1e40{\"wait\":1}");
    fixture.complete_deferred(Some("ann"));
    assert_eq!(fixture.gateway.clients.socket_count(), 0);
    fixture.complete_deferred(Some("bob"));
    assert!(fixture.poll(&sid).unwrap().starts_with("40{\"sid\""));
    assert_eq!(fixture.gateway.clients.socket_count(), 1);
    fixture.post(&sid, "42[\"later\"]\x1e1");
    fixture.complete_deferred(Some("late"));
    assert!(fixture.gateway.clients.socket_count() == 0 && !fixture.is_open(&sid));
}

#[test]
fn queued_events_are_bounded_per_socket() {
    let (mut fixture, sid) = Fixture::connected();
    let long = format!("42[\"echo\",\"{}\"]", "x".repeat(200 * 1024));
    fixture.post(&sid, &format!("42[\"later\"]\x1e{long}\x1e{long}\x1e421[\"echo\"]"));
    assert!(fixture.gateway.queues.bytes() < 450 * 1024);
    fixture.complete_deferred(Some("go on"));
    assert_eq!(fixture.handler.calls().len(), 3);
    assert_eq!(fixture.gateway.queues.bytes(), 0);
    fixture.gateway.turn(crate::runtime::clock::now() + std::time::Duration::from_millis(100));
    assert_eq!(fixture.handler.calls().len(), 1, "the event that did not fit was delayed, not refused");
}
