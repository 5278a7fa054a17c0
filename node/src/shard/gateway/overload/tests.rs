//! Tests of which connections are shed, and in which order.

use std::time::Duration;

use futures_util::FutureExt;

use tokio::sync::oneshot;

use super::*;
use crate::{
    app::gateway_alone,
    shard::{
        gateway::{Asker, Gateway, pending::Question},
        handler::NoHandler,
        message::{AdminMessage, Message},
        poll_reply::PollReply,
    },
    state::admission,
    util::clock,
};

/// A gateway with polling sessions, the most recently active first.
struct World {
    gateway: Gateway,
    keys: Vec<ConnKey>,
    now: Instant,
}

impl World {
    fn new(sessions: usize) -> World {
        let mut world = World { gateway: gateway_alone("", NoHandler).unwrap(), keys: Vec::new(), now: clock::now() };
        (0..sessions).for_each(|_| world.open());
        // The first session is the most recently active.
        for (second, key) in world.keys.iter().rev().enumerate() {
            world.gateway.clients.get_mut(*key).unwrap().heard = u32::try_from(second).unwrap();
        }
        world
    }

    fn open(&mut self) {
        let admitted = self.gateway.env.context.admit([127, 0, 0, 1].into(), &admission::handshake(), self.now);
        let known: Vec<ConnKey> = self.gateway.clients.iter().map(|(key, _)| key).collect();
        self.gateway.open_polling(admitted.ok().unwrap(), oneshot::channel().0, self.now);
        let new = self.gateway.clients.iter().map(|(key, _)| key).find(|key| !known.contains(key));
        self.keys.push(new.unwrap());
    }

    fn shed(&mut self, count: usize) -> Shed {
        self.shed_for(count, CloseReason::Draining)
    }

    fn shed_for(&mut self, count: usize, reason: CloseReason) -> Shed {
        let (reply, answer) = oneshot::channel();
        self.gateway.handle(Message::Admin(AdminMessage::Shed { count, reason, reply }), self.now);
        answer.now_or_never().unwrap().unwrap()
    }

    /// The indexes of the sessions that were shed.
    fn told(&self) -> Vec<usize> {
        let told = |key: &ConnKey| self.gateway.clients.get(*key).is_none_or(|connection| connection.told);
        self.keys.iter().enumerate().filter(|(_, key)| told(key)).map(|(number, _)| number).collect()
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
fn who_was_idle_longest_goes_first_and_nobody_is_told_twice() {
    let mut world = World::new(5);
    assert_eq!(world.shed(2), Shed { told: 2, left: 3 });
    assert_eq!(world.told(), [3, 4]);
    assert_eq!(world.shed(1), Shed { told: 1, left: 2 });
    assert_eq!(world.shed(10), Shed { told: 2, left: 0 });
    assert_eq!(world.shed(10), Shed { told: 0, left: 0 });
}

#[test]
fn who_waits_for_an_answer_goes_when_it_has_it_or_when_all_must() {
    let mut world = World::new(3);
    let [_, token] = [1, 2].map(|number| {
        let asker = Asker { key: world.keys[number], namespace: "/".into(), socket: "s".into() };
        world.gateway.pending.insert(&asker, Question::Presence).token
    });
    assert_eq!(world.shed(3), Shed { told: 1, left: 2 });
    assert_eq!(world.told(), [0]);
    assert_eq!(world.shed(3), Shed { told: 0, left: 2 }, "the remaining connections are still busy");
    world.gateway.pending.take(token);
    assert_eq!(world.shed(3), Shed { told: 1, left: 1 });
    assert_eq!(world.shed(usize::MAX), Shed { told: 1, left: 0 });
}

#[test]
fn who_came_meanwhile_is_found() {
    let mut world = World::new(1);
    assert_eq!(world.shed(1), Shed { told: 1, left: 0 });
    world.open();
    assert_eq!(world.shed(0), Shed { told: 0, left: 1 });
    assert_eq!(world.shed(1), Shed { told: 1, left: 0 });
}

#[test]
fn a_polling_client_hears_it_by_its_next_poll_and_gets_no_disconnect() {
    let mut world = World::new(1);
    world.shed(1);
    let (_, body) = world.poll(0).unwrap().into_word();
    assert_eq!(body, "1", "only the transport is closed");
    assert!(world.gateway.clients.get(world.keys[0]).is_none());
}

#[test]
fn carried_websockets_are_sent_away_by_a_stop_and_not_by_anything_else() {
    let mut world = World::new(1);
    let sid = world.gateway.clients.get(world.keys[0]).unwrap().sid;
    let carried = world.gateway.overload.add_forwarded(sid);
    world.gateway.overload.add_forwarded(sid);
    assert_eq!(world.shed_for(5, CloseReason::Rebalanced).told, 1);
    assert!(world.gateway.turn(world.now).is_empty());
    assert_eq!(world.shed(0), Shed { told: 0, left: 2 });
    world.gateway.overload.remove_forwarded(carried);
    assert_eq!(world.shed(5), Shed { told: 1, left: 0 });
    let tasks = world.gateway.turn(world.now + Duration::from_millis(1));
    assert!(matches!(tasks[..], [Task::SendAway(to)] if to == sid), "{tasks:?}");
}
