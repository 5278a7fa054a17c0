//! Tests of answers that take time, in the world of `calls::tests`.

use super::tests::World;

#[test]
fn what_a_socket_says_waits_for_its_answer_and_others_go_on() {
    let mut world = World::new(false);
    let (slow, quick) = (world.connect(), world.connect());
    world.post(&slow, "42[\"later\"]\x1e42[\"echo\",1]\x1e42[\"later\"]\x1e42[\"echo\",2]");
    world.post(&quick, "42[\"echo\",3]");
    assert_eq!(world.poll(&quick).unwrap(), "42[\"back\",3]");
    assert_eq!(world.handler.calls(), ["later []", "echo [3]"]);
    world.say(Some("one"));
    assert_eq!(world.poll(&slow).unwrap(), "42[\"back\",\"one\"]\x1e42[\"back\",1]");
    world.say(Some("two"));
    assert_eq!(world.poll(&slow).unwrap(), "42[\"back\",\"two\"]\x1e42[\"back\",2]");
    assert_eq!(world.gateway.queues.bytes(), 0);
}

#[test]
fn another_namespace_of_the_same_connection_goes_on() {
    let mut world = World::new(false);
    let sid = world.connect();
    world.post(&sid, "40/chat\x1e42[\"later\"]\x1e42[\"echo\",1]\x1e42/chat,[\"echo\",2]");
    let said = world.poll(&sid).unwrap();
    assert!(said.ends_with("42/chat,[\"back\",2]") && !said.contains("42[\"back\",1]"), "{said}");
}

#[test]
fn a_word_that_is_forgotten_is_an_event_that_nobody_handles() {
    let mut world = World::new(false);
    let sid = world.connect();
    world.post(&sid, "421[\"later\"]\x1e42[\"echo\"]");
    world.say(None);
    let said = world.poll(&sid).unwrap();
    assert!(said.contains("\"code\":\"unhandled_event\"") && said.ends_with("42[\"back\"]"), "{said}");
}

#[test]
fn a_socket_that_goes_takes_with_it_what_it_said_and_the_answer_finds_nobody() {
    let mut world = World::new(false);
    let sid = world.connect();
    world.post(&sid, "42[\"later\"]\x1e42[\"echo\",1]\x1e41");
    assert_eq!(world.gateway.queues.bytes(), 0);
    world.say(Some("late"));
    assert_eq!(world.poll(&sid), None);
    assert_eq!(world.handler.calls(), ["later []", "disconnect / Left"]);
}

#[test]
fn a_panic_in_what_takes_time_closes_that_connection_and_no_other() {
    let mut world = World::new(false);
    let (clumsy, careful) = (world.connect(), world.connect());
    world.post(&clumsy, "42[\"later\"]");
    world.say(Some("panic"));
    assert_eq!(world.poll(&clumsy).as_deref(), Some("1"));
    assert!(!world.is_open(&clumsy) && world.is_open(&careful));
}

#[test]
fn who_wants_in_waits_and_may_be_refused() {
    let mut world = World::new(false);
    for (word, answer) in [(Some("ann"), "40{\"sid\""), (None, "44{\"data\":{\"code\":\"forgotten\"}")] {
        let sid = world.open();
        world.post(&sid, "40{\"wait\":1}");
        assert!(world.handler.calls().is_empty());
        world.say(word);
        let said = world.poll(&sid).unwrap();
        assert!(said.starts_with(answer), "{said}");
        world.handler.calls();
    }
}

/// The stock client sends a second CONNECT, without a DISCONNECT, if `connect()` is called while the first is pending.
#[test]
fn of_two_wishes_to_enter_a_namespace_the_newer_counts() {
    let mut world = World::new(false);
    let sid = world.open();
    world.post(&sid, "40{\"wait\":1}\x1e40{\"wait\":1}");
    world.say(Some("ann"));
    assert_eq!(world.gateway.clients.socket_count(), 0);
    world.say(Some("bob"));
    assert!(world.poll(&sid).unwrap().starts_with("40{\"sid\""));
    assert_eq!(world.gateway.clients.socket_count(), 1);
    world.post(&sid, "42[\"later\"]\x1e1");
    world.say(Some("late"));
    assert!(world.gateway.clients.socket_count() == 0 && !world.is_open(&sid));
}

#[test]
fn what_waits_is_bounded_for_each_socket() {
    let mut world = World::new(false);
    let sid = world.connect();
    let long = format!("42[\"echo\",\"{}\"]", "x".repeat(200 * 1024));
    world.post(&sid, &format!("42[\"later\"]\x1e{long}\x1e{long}\x1e421[\"echo\"]"));
    assert!(world.gateway.queues.bytes() < 450 * 1024);
    world.say(Some("go on"));
    assert_eq!(world.handler.calls().len(), 3);
    assert_eq!(world.gateway.queues.bytes(), 0);
    world.gateway.turn(crate::util::clock::now() + std::time::Duration::from_millis(100));
    assert_eq!(world.handler.calls().len(), 1, "the event that did not fit was delayed, not refused");
}
