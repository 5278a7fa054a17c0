//! Handles the messages of python-socketio's servers and jobs.

use std::time::Duration;

use super::{
    inbound::{Inbound, admits, decoder_limits},
    python::{self, Message},
    recipients::Recipients,
    requests::Request,
    responses::Responder,
};
use crate::{
    logging::log_limit::{excerpt, warn_limited},
    metrics::BridgeDrop,
    shard::handler::Progress,
};

/// python-socketio keeps a callback forever. The Python package has the same limit.
const ACK_TIMEOUT: Duration = Duration::from_secs(600);

impl Inbound<'_> {
    pub(super) async fn python_message(&mut self, channel: &str, payload: &[u8]) {
        let bridge = self.bridge;
        let applies = |uid: &str, namespace: &str| !bridge.is_ours(uid) && admits(bridge, namespace);
        match python::read(payload, &decoder_limits(bridge)) {
            Ok(Message::Emit(broadcast, _)) if !applies(&broadcast.uid, &broadcast.nsp) => {}
            Ok(Message::Emit(broadcast, None)) => self.publish(&broadcast).await,
            Ok(Message::Emit(broadcast, Some(callback))) => {
                let host = broadcast.uid.clone();
                let mut responder = bridge.redis.mode.tells().then(|| Responder::on(bridge, channel));
                // A callback runs for the first ack only.
                let respond = move |progress| {
                    if let Progress::Reply(args) = progress
                        && let Some(responder) = responder.take()
                    {
                        responder.send(python::write_callback(&host, &callback, &args));
                    }
                };
                self.publish_with_ack(&broadcast, ACK_TIMEOUT, respond).await;
            }
            Ok(Message::Command(namespace, Request { uid, rooms, command, .. })) => {
                if applies(&uid.unwrap_or_default(), &namespace)
                    && let Some(recipients) = Recipients::new(bridge, &namespace, &rooms, &[])
                {
                    self.run_command(&recipients, &command).await;
                }
            }
            Ok(Message::Callback) => {}
            Err(error) => {
                warn_limited!(channel, why = %excerpt(&error), "dropping a message of python-socketio from Redis");
                bridge.count_dropped(BridgeDrop::Malformed, 1);
            }
        }
    }
}
