//! Clients that use a starting node from the moment that it listens, as a backend without readiness checks does.
//!
//! Invariant: they record their messages like any publisher, and repeat each until it has a final reply.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use crate::http;
use crate::packet::{Refusal, publish};
use crate::publisher::{self, Publisher};
use crate::record::{Event, Position};
use crate::round_state::{Endpoint, Phase, RoundState};

/// A node without peers holds requests for 10 s, and then waits 5 s for a room's owner.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_millis(100);
/// The interval between two messages of the Socket.IO client.
const PACE: Duration = Duration::from_millis(100);

/// Starts one client of the HTTP API at `admin`, and one Socket.IO client at `endpoint`. They are named after
/// the node, which must start only once in a round.
pub(crate) fn start(round: &Rc<RoundState>, rooms: &[String], admin: SocketAddr, endpoint: Endpoint) {
    let name = format!("early-{}", endpoint.name);
    round.tasks.spawn_local(publish_to_each(round.clone(), format!("{name}-api"), rooms.to_vec(), admin));
    let client = Publisher { name, home: 0, starting: Some(endpoint), rooms: rooms.to_vec(), pace: PACE };
    round.tasks.spawn_local(publisher::run(client, round.clone()));
}

async fn publish_to_each(round: Rc<RoundState>, name: String, mut rooms: Vec<String>, admin: SocketAddr) {
    let (mut phase, pending) = (round.phase(), round.counter());
    let publishing = async {
        pending.set(rooms.len());
        http::until_listening(admin).await;
        loop {
            rooms = attempt(&round, &name, rooms, admin).await;
            pending.set(rooms.len());
            if rooms.is_empty() {
                return;
            }
            sleep(RETRY).await;
        }
    };
    tokio::select! {
        () = publishing => {}
        _ = phase.wait_for(|phase| *phase == Phase::Over) => {}
    }
}

/// Sends the message of each room in one batch. Returns the rooms whose message must be sent again.
async fn attempt(round: &RoundState, name: &str, rooms: Vec<String>, admin: SocketAddr) -> Vec<String> {
    let mid_of = |room: &str| format!("{}.{name}.{room}.1", round.prefix);
    let mut calls = Vec::new();
    for room in &rooms {
        calls.push(json!({ "method": "publish", "params": publish(room, &mid_of(room)) }));
        round.recorder.add(name, Event::Publish { room: room.clone(), mid: mid_of(room) });
    }
    let body = http::request(admin, "POST /api/batch", None, &Value::from(calls).to_string(), REPLY_TIMEOUT).await;
    let replies: Value = body.ok().and_then(|body| serde_json::from_str(&body).ok()).unwrap_or_default();
    let mut again = Vec::new();
    for (index, room) in rooms.into_iter().enumerate() {
        let (reply, mid) = (&replies[index], mid_of(&room));
        if let Ok(at) = serde_json::from_value::<Position>(reply.clone()) {
            round.recorder.add(name, Event::Acked { room, mid, at });
            continue;
        }
        let refusal = Refusal { code: reply["code"].as_str().unwrap_or("timeout").to_owned(), retry_ms: None };
        again.extend(refusal.allows_retry().then(|| room.clone()));
        round.recorder.add(name, refusal.into_event(room, mid));
    }
    again
}
