//! Tests of how delivery to many clients is spread over turns of the event loop. Each client is a real polling session
//! in a room, driven without HTTP.

use super::*;
use crate::{
    app::gateway_alone,
    runtime::clock,
    shard::{handler::NoHandler, message},
    state::admission,
};

const SETTINGS: &str = "limits.per_ip = 0\nlimits.per_ip_rate = 0";

struct Fixture {
    gateway: Gateway,
    now: Instant,
    /// Each client's session id and pending poll.
    clients: Vec<(Sid, oneshot::Receiver<PollReply>)>,
}

impl Fixture {
    fn with_capacity(count: usize) -> Fixture {
        let gateway = gateway_alone(SETTINGS, NoHandler).unwrap();
        Fixture { gateway, now: clock::now(), clients: Vec::with_capacity(count) }
    }

    fn enter(&mut self, room: usize) {
        let new_session = self.gateway.env.context.admit([127, 0, 0, 1].into(), &admission::handshake(), self.now);
        let (opened, _) =
            lifecycle::open(&self.gateway.env, Transport::Polling, new_session.ok().unwrap(), None, self.now);
        let (sid, key) = (opened.sid, self.gateway.clients.insert(opened));
        self.gateway.clients.arm_timer(&self.gateway.env, key);
        assert!(answer(&mut self.poll(&sid)).unwrap().starts_with(b"0{"));
        self.post(&sid, format!("40\x1e420[\"room:join\",{{\"room\":\"r{room}\"}}]").into());
        self.gateway.turn(self.now);
        let joined = answer(&mut self.poll(&sid)).unwrap();
        assert!(joined.windows(9).any(|bytes| bytes == b"\"ok\":true"), "{joined:?}");
        let poll = self.poll(&sid);
        self.clients.push((sid, poll));
    }

    fn post(&mut self, sid: &Sid, body: Bytes) {
        self.gateway.handle(
            message::Message::Http(message::HttpMessage::PostStarted { sid: *sid, reply: oneshot::channel().0 }),
            self.now,
        );
        self.gateway.handle(
            message::Message::Http(message::HttpMessage::Post { sid: *sid, body, reply: oneshot::channel().0 }),
            self.now,
        );
    }

    fn poll(&mut self, sid: &Sid) -> oneshot::Receiver<PollReply> {
        let (reply, answer) = oneshot::channel();
        self.gateway.handle(message::Message::Http(message::HttpMessage::Get { sid: *sid, reply }), self.now);
        answer
    }
}

fn answer(poll: &mut oneshot::Receiver<PollReply>) -> Option<Bytes> {
    poll.try_recv().ok().map(|reply| reply.body().to_vec().into())
}

#[test]
fn a_turn_after_input_serves_part_of_a_large_room_or_many_small_ones() {
    for (rooms, served) in [(1, 64), (20, 200)] {
        let mut fixture = Fixture::with_capacity(200);
        (0..200).for_each(|number| fixture.enter(number % rooms));
        fixture.gateway.begin_input(0);
        for room in 0..rooms {
            let sid = fixture.clients[room].0;
            fixture.post(&sid, format!(r#"42["room:publish",{{"room":"r{room}","event":"e","echo":true}}]"#).into());
        }
        fixture.gateway.turn(fixture.now);
        assert_eq!(fixture.clients.iter_mut().filter_map(|(_, poll)| answer(poll)).count(), served, "{rooms} rooms");
    }
}

#[test]
fn the_delivery_count_never_decreases_when_the_publisher_is_served_late() {
    let mut fixture = Fixture::with_capacity(200);
    (0..200).for_each(|_| fixture.enter(0));
    let (sid, mut counted) = (fixture.clients[100].0, vec![0]);
    for publish in [r#"{"room":"r0","event":"e"}"#, r#"{"room":"r0","event":"e","echo":true}"#] {
        fixture.post(&sid, format!(r#"42["room:publish",{publish}]"#).into());
        for _ in 0..4 {
            fixture.gateway.turn(fixture.now);
            counted.push(fixture.gateway.env.context.metrics.deliveries.get());
        }
    }
    assert!(counted.is_sorted() && counted.last() == Some(&399), "{counted:?}");
}
