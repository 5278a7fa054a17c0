//! Tests the documented times of token expiry on a manual clock.

use bytes::Bytes;
use protocol::sid::Sid;
use tokio::sync::oneshot;

use super::*;
use crate::{
    app::gateway_alone,
    shard::{
        gateway::Gateway,
        handler::{Admission, Handler, Handshake, Identity},
        message::{HttpMessage, Message},
        transport::poll_reply::PollReply,
    },
    state::admission,
};

/// Admits every client until this Unix second.
struct Until(u64);

impl Handler for Until {
    fn admit(&self, _client: &Handshake<'_>) -> Admission {
        Admission::Admit(Identity { until: Some(self.0), ..Identity::user("ann") })
    }
}

/// A gateway with one polling client, which has connected at `now`.
fn connected(expires_at: u64, now: Instant) -> (Gateway, Sid) {
    let mut gateway = gateway_alone("", Until(expires_at)).unwrap();
    let new_session = gateway.env.context.admit([127, 0, 0, 1].into(), &admission::handshake(), now).ok().unwrap();
    let (opened, started, posted) = (oneshot::channel(), oneshot::channel(), oneshot::channel());
    gateway.open_polling(new_session, opened.0, now);
    let sid = gateway.clients.iter().next().unwrap().1.sid;
    gateway.handle(Message::Http(HttpMessage::PostStarted { sid, reply: started.0 }), now);
    gateway.handle(Message::Http(HttpMessage::Post { sid, body: Bytes::from_static(b"40"), reply: posted.0 }), now);
    gateway.turn(now);
    (gateway, sid)
}

/// Opens a poll at `now`, and returns the receiver of its response.
fn poll(gateway: &mut Gateway, sid: Sid, now: Instant) -> oneshot::Receiver<PollReply> {
    let (reply, response) = oneshot::channel();
    gateway.handle(Message::Http(HttpMessage::Get { sid, reply }), now);
    gateway.turn(now);
    response
}

fn body(response: &mut oneshot::Receiver<PollReply>) -> Option<String> {
    response.try_recv().ok().map(|reply| String::from_utf8_lossy(&reply.body().to_vec()).into_owned())
}

#[test]
fn the_deadline_is_the_tokens_expiry() {
    let (now, before) = (clock::now(), clock::wall_ms());
    let expires_at = before / 1_000 + 3_600;
    let (gateway, _) = connected(expires_at, now);
    let deadline = *gateway.clients.iter().next().unwrap().1.auth_deadline.as_deref().unwrap();
    let left_at = |wall_ms| Duration::from_millis(expires_at * 1_000 - wall_ms);
    assert!((left_at(clock::wall_ms())..=left_at(before)).contains(&(deadline - now)));
}

#[test]
fn the_connection_closes_250_ms_after_the_notice() {
    let now = clock::now();
    let (mut gateway, sid) = connected(1, now);
    let packets = body(&mut poll(&mut gateway, sid, now)).unwrap();
    assert!(packets.ends_with(r#"42["auth:expired",{"expires_at":1}]"#), "{packets}");
    let end = now + Duration::from_millis(250);
    let mut response = poll(&mut gateway, sid, now + Duration::from_millis(249));
    assert_eq!(body(&mut response), None);
    assert!(gateway.poll_timeout().is_some_and(|wake| wake <= end), "the shard would sleep through the deadline");
    gateway.turn(end);
    assert_eq!(body(&mut response).as_deref(), Some("1"));
}
