//! Reads the complete history of every room at the end of a round.
//!
//! Invariant: the history is read through every running node, so that disagreement between nodes is detected.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::connection::Connection;
use crate::packet::{Packet, Reply, request};
use crate::record::{Event, Item, Position, Recorder};
use crate::round_state::Endpoint;

const PAGE: u32 = 1000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPTS: u32 = 20;
const RETRY: Duration = Duration::from_millis(250);

/// Records the history of each room as each node returns it.
pub(crate) async fn read(recorder: &Recorder, endpoints: &[Endpoint], rooms: &[String]) -> Result<()> {
    for endpoint in endpoints {
        let mut connection =
            Connection::connect(endpoint).await.with_context(|| format!("cannot connect to {}", endpoint.name))?;
        let mut last_id = 0;
        for room in rooms {
            let (at, items) = history(&mut connection, room, &mut last_id)
                .await
                .with_context(|| format!("{} did not return the history of {room}", endpoint.name))?;
            let who = format!("auditor at {}", endpoint.name);
            recorder.add(&who, Event::History { room: room.clone(), at, items });
        }
    }
    Ok(())
}

/// Returns a room's position and all its messages, oldest first. Pages are read from newest to oldest.
async fn history(connection: &mut Connection, room: &str, last_id: &mut u64) -> Result<(Position, Vec<Item>)> {
    let (mut head, mut items, mut seen) = (None, Vec::new(), HashSet::new());
    let mut from: Option<Position> = None;
    loop {
        let argument = match &from {
            Some(at) => {
                json!({ "room": room, "limit": PAGE, "reverse": true, "since": at.offset, "epoch": at.epoch })
            }
            None => json!({ "room": room, "limit": PAGE, "reverse": true }),
        };
        let page = request_page(connection, last_id, &argument).await?;
        head = head.or(page.at);
        let new: Vec<Item> = page.items.into_iter().filter(|item| seen.insert(item.at.clone())).collect();
        let done = page.complete || new.is_empty();
        from = new.last().map(|item| item.at.clone());
        items.extend(new);
        if done {
            break;
        }
    }
    items.reverse();
    Ok((head.context("the reply has no position")?, items))
}

async fn request_page(connection: &mut Connection, last_id: &mut u64, argument: &serde_json::Value) -> Result<Reply> {
    for _ in 0..ATTEMPTS {
        *last_id += 1;
        connection.send(&request(*last_id, "room:history", argument));
        let reply = timeout(REPLY_TIMEOUT, async {
            loop {
                if let Packet::Ack { id, reply } = Packet::read(&connection.receive().await?)
                    && id == *last_id
                {
                    return anyhow::Ok(reply);
                }
            }
        });
        match reply.await.context("the request timed out")?? {
            Ok(reply) => return Ok(reply),
            Err(refusal) if ["overloaded", "timeout"].contains(&refusal.code.as_str()) => sleep(RETRY).await,
            Err(refusal) => bail!("refused: {}", refusal.code),
        }
    }
    bail!("refused {ATTEMPTS} times")
}
