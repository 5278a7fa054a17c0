//! Handles the requests of servers and emitters: socket commands, listings, and broadcasts with acknowledgements.
//!
//! A request starts when the messages before it have been published, and later messages wait for a socket command, as
//! with the Redis adapter. Servers expect a response from every subscriber of the request channel, so a node that does
//! not lead responds with an empty result. A request that the leader cannot carry out gets no response, so that its
//! caller sees a timeout.

use std::{borrow::Cow, time::Duration};

use bytes::Bytes;
use protocol::socketio::{Broadcast, Question};

use super::{
    inbound::{Inbound, admits, decoder_limits, drop_undecodable, event_name},
    listings::Job,
    recipients::{Recipients, valid_rooms},
    requests::{self, Command, Request},
    responses::Responder,
};
use crate::{
    config::Commands,
    logging::log_limit::{excerpt, warn_limited},
    metrics::BridgeDrop,
    shard::{
        audience::Audience,
        handler::{BulkResult, Code, Event, Progress, Refused},
    },
};

/// How long nodes may take to run a socket command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest timeout that JavaScript's `setTimeout` supports.
const ACK_TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);

impl Inbound<'_> {
    /// Handles a message from the request channel of a namespace.
    pub(super) async fn request(&mut self, namespace: &str, payload: &Bytes, leads: bool) {
        if !payload.starts_with(b"{") {
            return self.broadcast_with_ack(namespace, payload, leads).await;
        }
        let bridge = self.bridge;
        let Request { uid, rooms, except, command } = match requests::read(payload) {
            Ok(request) => request,
            Err(error) if leads => {
                warn_limited!(namespace = %excerpt(namespace), why = %excerpt(&error), "dropping a malformed request from Redis");
                return bridge.count_dropped(BridgeDrop::Malformed, 1);
            }
            Err(_) => return,
        };
        if uid.is_some_and(|uid| bridge.is_ours(&uid)) {
            return;
        }
        let responder = Responder::new(bridge, namespace);
        let recipients =
            (leads && admits(bridge, namespace)).then(|| Recipients::new(bridge, namespace, &rooms, &except));
        if recipients.is_some()
            && bridge.has_workers()
            && let Some(message) = requests::for_workers(namespace, payload)
        {
            self.notify_workers(&message);
        }
        match (&command, recipients.flatten(), responder) {
            (Command::Join(_) | Command::Leave(_) | Command::Disconnect { .. }, Some(recipients), _) => {
                self.run_command(&recipients, &command).await;
            }
            (Command::Ids(_) | Command::Rooms(_) | Command::Fetch(_), Some(recipients), Some(responder)) => {
                bridge.listings.ready().await;
                bridge.listings.send(Job { command, sockets: recipients.all(), responder, bytes: payload.len() });
            }
            (_, _, Some(responder)) => {
                requests::response(&command, &[]).into_iter().for_each(|body| responder.send(body));
            }
            (_, _, None) => {}
        }
    }

    /// Passes the event of a `serverSideEmit` to all workers.
    fn notify_workers(&self, message: &[u8]) {
        let context = &self.bridge.context;
        context.workers.relay("redis", "", message, &context.metrics);
        self.bridge.count(if context.workers.links().is_empty() {
            Err(Refused::new(Code::Overloaded, "no worker is linked that could handle a serverSideEmit"))
        } else {
            Ok(())
        });
    }

    pub(super) async fn run_command(&mut self, recipients: &Recipients, command: &Command) {
        let bridge = self.bridge;
        let Commands { join, leave, disconnect } = bridge.redis.commands;
        let (name, allowed, rooms) = match command {
            Command::Join(rooms) => ("join", join, valid_rooms(bridge, rooms)),
            Command::Leave(rooms) => ("leave", leave, valid_rooms(bridge, rooms)),
            Command::Disconnect { .. } => ("disconnect", disconnect, Vec::new()),
            Command::Ids(_) | Command::Rooms(_) | Command::Fetch(_) | Command::Emit(_) | Command::Unknown => return,
        };
        if !allowed {
            warn_limited!(command = name, "dropping a command from Redis that bridge.redis.commands does not list");
            return bridge.count_dropped(BridgeDrop::Forbidden, 1);
        }
        let rooms: Vec<&str> = rooms.iter().map(|room| &**room).collect();
        self.settle_open().await;
        for (sockets, _) in recipients.parts(Audience::ROOMS_MAX) {
            bridge.context.ready_for(&sockets).await;
            let done = if let Command::Disconnect { close } = command {
                sockets.disconnect_sockets(*close, COMMAND_TIMEOUT)
            } else if matches!(command, Command::Join(_)) {
                sockets.sockets_join(&rooms, COMMAND_TIMEOUT)
            } else {
                sockets.sockets_leave(&rooms, COMMAND_TIMEOUT)
            };
            bridge.count(done.await.and_then(|reached| completed(&reached)));
        }
    }

    /// Runs a broadcast that expects acknowledgements. The client count and each acknowledgement are sent to Redis as
    /// they arrive, so that the requesting server gets partial results too.
    async fn broadcast_with_ack(&mut self, namespace: &str, payload: &Bytes, leads: bool) {
        let bridge = self.bridge;
        let Question { id, timeout_ms, broadcast } = match Question::decode(payload, &decoder_limits(bridge)) {
            Ok(request) => request,
            Err(error) if leads => return drop_undecodable(bridge, &bridge.channels.request(namespace), &error),
            Err(_) => return,
        };
        if bridge.is_ours(&broadcast.uid) {
            return;
        }
        let responder = Responder::new(bridge, namespace);
        let respond = move |progress| match (&responder, progress) {
            (Some(responder), Progress::Counted(clients)) => responder.send(requests::client_count(&id, clients)),
            (Some(responder), Progress::Reply(args)) => responder.send(Question::answer(&id, &args)),
            (None, _) => {}
        };
        if leads && broadcast.nsp == namespace && admits(bridge, namespace) {
            self.publish_with_ack(&broadcast, Duration::from_millis(timeout_ms).min(ACK_TIMEOUT_MAX), respond).await;
        } else {
            respond(Progress::Counted(0));
        }
    }

    pub(super) async fn publish_with_ack(
        &mut self,
        broadcast: &Broadcast,
        timeout: Duration,
        mut respond: impl FnMut(Progress) + Send + 'static,
    ) {
        let bridge = self.bridge;
        let recipients = Recipients::new(bridge, &broadcast.nsp, &broadcast.rooms, &broadcast.except);
        let Some(recipients) = recipients else { return respond(Progress::Counted(0)) };
        let Some(name) = event_name(bridge, broadcast) else { return };
        let event = Event::new(Cow::Borrowed(&name), &broadcast.args);
        let clients = recipients.all().numeric_event(event.has_numeric_name());
        self.settle_open().await;
        bridge.context.ready_for(&clients).await;
        bridge.count(clients.ask_streaming(&name, &event.args(), timeout, respond).await);
    }
}

/// Fails if a command did not take effect for all of its sockets.
fn completed(reached: &BulkResult) -> Result<(), Refused> {
    let BulkResult { refused, unheard, .. } = reached;
    if !unheard.is_empty() {
        Err(Refused::new(Code::Timeout, format!("these nodes did not confirm a command: {}", unheard.join(", "))))
    } else if *refused > 0 {
        Err(Refused::new(Code::LimitReached, format!("{refused} joins were refused (see limits.rooms_per_socket)")))
    } else {
        Ok(())
    }
}
