//! More sessions than a process may have sockets, in memory: what an idle one costs, and what its heartbeats cost.
//!
//! They are real sessions with a socket in a room each; their clients poll, and what would go over HTTP is handed over. Time is
//! the test's own, so that minutes pass as fast as the work in them is done. A million:
//!
//! `CROWD=1000000 cargo test --release -p node --lib a_crowd -- --nocapture`

use std::time::Duration;

use super::*;
use crate::{admission, app::gateway_alone, clock, handler::NoHandler, message};

const CROWD: usize = 1_000;
const ROOM_MEMBERS: usize = 10;
/// Over so many seconds they come, so that their heartbeats are spread as in life, and for so many they stay.
const COMING: u32 = 25;
const STAYING: u32 = 55;
const SETTINGS: &str = "limits.per_ip = 0\nlimits.per_ip_rate = 0\nlimits.connections = 1000000";

struct Crowd {
    gateway: Gateway,
    now: Instant,
    /// Each with the poll that waits.
    clients: Vec<(Sid, oneshot::Receiver<PollReply>)>,
}

impl Crowd {
    fn with_capacity(count: usize) -> Crowd {
        let gateway = gateway_alone(SETTINGS, NoHandler).unwrap();
        Crowd { gateway, now: clock::now(), clients: Vec::with_capacity(count) }
    }

    fn enter(&mut self, room: usize) {
        let newcomer = self.gateway.context.admit([127, 0, 0, 1].into(), &admission::handshake(), self.now);
        let (key, sid, _) = self.gateway.open(Transport::Polling, newcomer.ok().unwrap(), None, self.now);
        self.gateway.arm(key);
        assert!(answer(&mut self.poll(&sid)).unwrap().starts_with(b"0{"));
        self.post(&sid, format!("40\x1e420[\"room:join\",{{\"room\":\"r{room}\"}}]").into());
        self.gateway.turn(self.now);
        let joined = answer(&mut self.poll(&sid)).unwrap();
        assert!(joined.windows(9).any(|bytes| bytes == b"\"ok\":true"), "{joined:?}");
        let poll = self.poll(&sid);
        self.clients.push((sid, poll));
    }

    fn post(&mut self, sid: &Sid, body: Bytes) {
        self.gateway.handle(message::Message::PostStarted { sid: *sid, reply: oneshot::channel().0 }, self.now);
        self.gateway.handle(message::Message::Post { sid: *sid, body, reply: oneshot::channel().0 }, self.now);
    }

    fn poll(&mut self, sid: &Sid) -> oneshot::Receiver<PollReply> {
        let (reply, answer) = oneshot::channel();
        self.gateway.handle(message::Message::Get { sid: *sid, reply }, self.now);
        answer
    }

    /// Lets a second pass; how many were asked whether they are there, and the time that this took the gateway.
    fn pass_second(&mut self) -> (usize, Duration) {
        self.now += Duration::from_secs(1);
        let begin = clock::now();
        self.gateway.turn(self.now);
        let pinged = begin.elapsed();
        let mut asked = Vec::new();
        for (number, (_, poll)) in self.clients.iter_mut().enumerate() {
            if let Some(packets) = answer(poll) {
                assert_eq!(packets, "2");
                asked.push(number);
            }
        }
        let begin = clock::now();
        for number in &asked {
            let sid = self.clients[*number].0;
            self.post(&sid, Bytes::from_static(b"3"));
            self.clients[*number].1 = self.poll(&sid);
        }
        self.gateway.turn(self.now);
        (asked.len(), pinged + begin.elapsed())
    }
}

fn answer(poll: &mut oneshot::Receiver<PollReply>) -> Option<Bytes> {
    poll.try_recv().ok().map(|reply| reply.into_word().1)
}

fn resident() -> u64 {
    procfs::process::Process::myself().unwrap().statm().unwrap().resident * procfs::page_size()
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
            counted.push(crowd.gateway.context.metrics.deliveries.get());
        }
    }
    assert!(counted.is_sorted() && counted.last() == Some(&399), "{counted:?}");
}

#[test]
fn a_crowd_that_says_nothing_stays() {
    let count = std::env::var("CROWD").map_or(CROWD, |count| count.parse().unwrap());
    let mut crowd = Crowd::with_capacity(count);
    let before = resident();
    let pause = Duration::from_secs(COMING.into()) / u32::try_from(count).unwrap();
    for number in 0..count {
        crowd.enter(number / ROOM_MEMBERS);
        crowd.now += pause;
    }
    let bytes = resident().saturating_sub(before);
    let seconds: Vec<(usize, Duration)> = (0..STAYING).map(|_| crowd.pass_second()).collect();
    let (heartbeats, work): (Vec<usize>, Vec<Duration>) = seconds.into_iter().unzip();
    let (heartbeats, work) = (heartbeats.iter().sum::<usize>(), work.iter().sum::<Duration>());
    assert_eq!(crowd.gateway.sids.len(), count);
    assert!(heartbeats >= 2 * count, "{heartbeats} heartbeats");
    println!(
        "{count} sessions: {} B each, {heartbeats} heartbeats in {STAYING} s took {:.2} s, {:.2} µs each",
        bytes / count as u64,
        work.as_secs_f64(),
        work.as_secs_f64() * 1e6 / heartbeats as f64,
    );
}
