//! Tests of which connections are shed, and in which order.

use std::time::Duration;

use futures_util::FutureExt;

use tokio::sync::oneshot;

use super::*;
use crate::{
    app::gateway_alone,
    runtime::clock,
    shard::{
        gateway::{Gateway, pending::Request},
        handler::NoHandler,
        message::{AdminMessage, Message},
        socket_ref::SocketRef,
        transport::poll_reply::PollReply,
    },
    state::admission,
};

/// A gateway with polling sessions, the most recently active first.
struct Fixture {
    gateway: Gateway,
    keys: Vec<ConnKey>,
    now: Instant,
}

impl Fixture {
    fn new(sessions: usize) -> Fixture {
        let mut fixture =
            Fixture { gateway: gateway_alone("", NoHandler).unwrap(), keys: Vec::new(), now: clock::now() };
        (0..sessions).for_each(|_| fixture.open());
        // The first session is the most recently active.
        for (second, key) in fixture.keys.iter().rev().enumerate() {
            fixture.gateway.clients.get_mut(*key).unwrap().last_input = u32::try_from(second).unwrap();
        }
        fixture
    }

    fn open(&mut self) {
        let admitted = self.gateway.env.context.admit([127, 0, 0, 1].into(), &admission::handshake(), self.now);
        let known: Vec<ConnKey> = self.gateway.clients.iter().map(|(key, _)| key).collect();
        self.gateway.open_polling(admitted.ok().unwrap(), oneshot::channel().0, self.now);
        let new = self.gateway.clients.iter().map(|(key, _)| key).find(|key| !known.contains(key));
        self.keys.push(new.unwrap());
    }

    fn shed(&mut self, count: usize) -> ShedResult {
        self.shed_for(count, CloseReason::Draining)
    }

    fn shed_for(&mut self, count: usize, reason: CloseReason) -> ShedResult {
        let (reply, answer) = oneshot::channel();
        self.gateway.handle(Message::Admin(AdminMessage::Shed { count, reason, motive: None, reply }), self.now);
        answer.now_or_never().unwrap().unwrap()
    }

    /// The indexes of the sessions that were shed.
    fn closed(&self) -> Vec<usize> {
        let closed = |key: &ConnKey| self.gateway.clients.get(*key).is_none_or(|connection| connection.shed);
        self.keys.iter().enumerate().filter(|(_, key)| closed(key)).map(|(number, _)| number).collect()
    }

    /// Polls a session, and returns the reply if it is immediate.
    fn poll(&mut self, number: usize) -> Option<PollReply> {
        let sid = self.gateway.clients.get(self.keys[number])?.sid;
        let (reply, mut answer) = oneshot::channel();
        self.gateway.handle_get(&sid, reply, self.now);
        answer.try_recv().ok()
    }
}

#[test]
fn the_longest_idle_connection_is_shed_first_and_none_twice() {
    let mut fixture = Fixture::new(5);
    assert_eq!(fixture.shed(2), ShedResult { closed: 2, left: 3 });
    assert_eq!(fixture.closed(), [3, 4]);
    assert_eq!(fixture.shed(1), ShedResult { closed: 1, left: 2 });
    assert_eq!(fixture.shed(10), ShedResult { closed: 2, left: 0 });
    assert_eq!(fixture.shed(10), ShedResult { closed: 0, left: 0 });
}

#[test]
fn a_busy_connection_is_shed_once_idle_or_when_all_are_shed() {
    let mut fixture = Fixture::new(3);
    let [_, token] = [1, 2].map(|number| {
        let socket_ref = SocketRef { key: fixture.keys[number], namespace: "/".into(), socket: "s".into() };
        fixture.gateway.pending.insert(&socket_ref, Request::Presence).token
    });
    assert_eq!(fixture.shed(3), ShedResult { closed: 1, left: 2 });
    assert_eq!(fixture.closed(), [0]);
    assert_eq!(fixture.shed(3), ShedResult { closed: 0, left: 2 }, "the remaining connections are still busy");
    fixture.gateway.pending.take(token);
    assert_eq!(fixture.shed(3), ShedResult { closed: 1, left: 1 });
    assert_eq!(fixture.shed(usize::MAX), ShedResult { closed: 1, left: 0 });
}

#[test]
fn connections_opened_during_shedding_are_shed_too() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.shed(1), ShedResult { closed: 1, left: 0 });
    fixture.open();
    assert_eq!(fixture.shed(0), ShedResult { closed: 0, left: 1 });
    assert_eq!(fixture.shed(1), ShedResult { closed: 1, left: 0 });
}

#[test]
fn a_polling_client_gets_a_close_packet_and_no_disconnect() {
    let mut fixture = Fixture::new(1);
    fixture.shed(1);
    let body = bytes::Bytes::from(fixture.poll(0).unwrap().body().to_vec());
    assert_eq!(body, "1", "only the transport is closed");
    assert!(fixture.gateway.clients.get(fixture.keys[0]).is_none());
}

#[test]
fn forwarded_websockets_are_shed_only_by_a_drain() {
    let mut fixture = Fixture::new(1);
    let sid = fixture.gateway.clients.get(fixture.keys[0]).unwrap().sid;
    let forwarded = fixture.gateway.overload.add_forwarded(sid);
    fixture.gateway.overload.add_forwarded(sid);
    assert_eq!(fixture.shed_for(5, CloseReason::Rebalanced).closed, 1);
    assert!(fixture.gateway.turn(fixture.now).is_empty());
    assert_eq!(fixture.shed(0), ShedResult { closed: 0, left: 2 });
    fixture.gateway.overload.remove_forwarded(forwarded);
    assert_eq!(fixture.shed(5), ShedResult { closed: 1, left: 0 });
    let tasks = fixture.gateway.turn(fixture.now + Duration::from_millis(1));
    assert!(matches!(tasks[..], [Task::DisconnectForwarded(to)] if to == sid), "{tasks:?}");
}
