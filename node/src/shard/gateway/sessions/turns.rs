//! Tests of how turns serve many clients. Each is a real session with a socket in a room, and polls without HTTP.

use super::*;
use crate::{
    app::gateway_alone,
    shard::{handler::NoHandler, message},
    state::admission,
    util::clock,
};

const SETTINGS: &str = "limits.per_ip = 0\nlimits.per_ip_rate = 0";

struct Crowd {
    gateway: Gateway,
    now: Instant,
    /// Each client's session id and pending poll.
    clients: Vec<(Sid, oneshot::Receiver<PollReply>)>,
}

impl Crowd {
    fn with_capacity(count: usize) -> Crowd {
        let gateway = gateway_alone(SETTINGS, NoHandler).unwrap();
        Crowd { gateway, now: clock::now(), clients: Vec::with_capacity(count) }
    }

    fn enter(&mut self, room: usize) {
        let newcomer = self.gateway.env.context.admit([127, 0, 0, 1].into(), &admission::handshake(), self.now);
        let (opened, _) =
            connection::open(&self.gateway.env, Transport::Polling, newcomer.ok().unwrap(), None, self.now);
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
    poll.try_recv().ok().map(|reply| reply.into_word().1)
}

#[test]
fn a_turn_after_news_serves_part_of_a_large_room_or_many_small_ones() {
    for (rooms, served) in [(1, 64), (20, 200)] {
        let mut crowd = Crowd::with_capacity(200);
        (0..200).for_each(|number| crowd.enter(number % rooms));
        crowd.gateway.begin_input(0);
        for room in 0..rooms {
            let sid = crowd.clients[room].0;
            crowd.post(&sid, format!(r#"42["room:publish",{{"room":"r{room}","event":"e","echo":true}}]"#).into());
        }
        crowd.gateway.turn(crowd.now);
        assert_eq!(crowd.clients.iter_mut().filter_map(|(_, poll)| answer(poll)).count(), served, "{rooms} rooms");
    }
}

#[test]
fn a_publisher_whose_turn_comes_late_does_not_count_deliveries_backwards() {
    let mut crowd = Crowd::with_capacity(200);
    (0..200).for_each(|_| crowd.enter(0));
    let (sid, mut counted) = (crowd.clients[100].0, vec![0]);
    for said in [r#"{"room":"r0","event":"e"}"#, r#"{"room":"r0","event":"e","echo":true}"#] {
        crowd.post(&sid, format!(r#"42["room:publish",{said}]"#).into());
        for _ in 0..4 {
            crowd.gateway.turn(crowd.now);
            counted.push(crowd.gateway.env.context.metrics.deliveries.get());
        }
    }
    assert!(counted.is_sorted() && counted.last() == Some(&399), "{counted:?}");
}
