//! The connection that publishes: sends the commands of the outbox, and reads Redis's replies.
//!
//! A command that was in flight when the connection broke is not sent again, since Redis may have run it.
//!
//! After a failover the connection may still lead to the old primary, now a replica, which accepts `PUBLISH` but does
//! not pass it on. A write that changes nothing detects this within a second; the bridge then reconnects, and resends
//! what was in flight.

use std::{collections::VecDeque, time::Duration};

use bytes::BytesMut;
use tokio::time::{MissedTickBehavior, interval};

use super::{
    Backoff, Bridge, Side,
    connection::{Link, LinkError},
    outbox::Kind,
    resp::{Part, put_command},
};
use crate::{
    logging::log_limit::{excerpt, warn_limited},
    metrics::{BridgeDrop, Direction},
};

/// The size limit of a reply, which is a number, a status or an error.
const REPLY_BYTES_MAX: usize = 4_096;

/// Runs the publishing connection and reconnects after errors. Never returns.
pub(super) async fn run(bridge: &Bridge) {
    let (mut backoff, mut failed_over) = (Backoff::new(), false);
    loop {
        let error = match Publisher::open(bridge).await {
            Ok(mut publisher) => {
                bridge.set_status(Side::Publisher, None);
                if std::mem::take(&mut failed_over) {
                    bridge.failed_over.notify_one();
                }
                let Err(error) = publisher.run().await;
                publisher.close(&error);
                error
            }
            Err(error) => error,
        };
        failed_over |= matches!(error, LinkError::Replica);
        bridge.outbox.borrow_mut().clear_urgent();
        bridge.set_status(Side::Publisher, Some(&error));
        backoff.pause().await;
    }
}

struct Publisher<'b> {
    bridge: &'b Bridge,
    link: Link,
    /// The write command that detects a replica. `None` if this Redis rejected it when the connection opened.
    probe: Option<BytesMut>,
    /// The commands that Redis has not replied to, oldest first.
    in_flight: VecDeque<Kind>,
}

impl<'b> Publisher<'b> {
    async fn open(bridge: &'b Bridge) -> Result<Publisher<'b>, LinkError> {
        let mut link = bridge.connect("tells", REPLY_BYTES_MAX).await?;
        let needs_primary = bridge.redis.mode.tells() || bridge.context.mesh.is_some();
        // Detect a replica with a write that changes nothing: `XX` sets a key only if it exists, and this key never
        // does.
        let key = bridge.channels.probe();
        let args: [&[u8]; 4] = [b"SET", key.as_bytes(), b"", b"XX"];
        let can_probe = match link.request(&args).await {
            Ok(()) => true,
            // A read-only replica is an error only if this node publishes or is in a cluster.
            Err(LinkError::Refused(why)) if is_read_only(&why) && needs_primary => {
                return Err(LinkError::Replica);
            }
            Err(LinkError::Refused(why)) => why.starts_with("OOM"),
            Err(error) => return Err(error),
        };
        let mut probe = BytesMut::new();
        put_command(&mut probe, &args);
        Ok(Publisher { bridge, link, probe: can_probe.then_some(probe), in_flight: VecDeque::new() })
    }

    async fn run(&mut self) -> Result<!, LinkError> {
        let bridge = self.bridge;
        let mut second = interval(Duration::from_secs(1));
        second.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (batch, kinds) = bridge.outbox.borrow_mut().take();
            let queued = i64::try_from(bridge.outbox.borrow().bytes()).unwrap_or(i64::MAX);
            bridge.context.metrics.bridge_queue_bytes.set(queued);
            if !batch.is_empty() {
                self.in_flight.extend(kinds);
                bridge.pending_replies.set(self.in_flight.len());
                self.link.send(&batch).await?;
            }
            drop(batch);
            let idle = bridge.outbox.borrow().is_empty();
            tokio::select! {
                reply = self.link.next() => {
                    let mut reply = Some(reply?);
                    while let Some(next) = reply {
                        self.handle_reply(next.first())?;
                        reply = self.link.next_buffered()?;
                    }
                    bridge.pending_replies.set(self.in_flight.len());
                }
                () = bridge.filled.notified() => {}
                () = std::future::ready(()), if !idle => {}
                _ = second.tick() => self.check().await?,
            }
        }
    }

    async fn check(&mut self) -> Result<(), LinkError> {
        self.in_flight.push_back(Kind::Check);
        self.link.ping().await?;
        let Some(probe) = &self.probe else { return Ok(()) };
        self.in_flight.push_back(Kind::Check);
        self.link.send(probe).await
    }

    fn handle_reply(&mut self, reply: Option<&Part>) -> Result<(), LinkError> {
        if matches!(reply, Some(Part::Error(why)) if is_read_only(&String::from_utf8_lossy(why))) {
            return Err(LinkError::Replica);
        }
        match (self.in_flight.pop_front(), reply) {
            (Some(Kind::Message(_) | Kind::Urgent), Some(Part::Error(why))) => {
                let why = excerpt(&String::from_utf8_lossy(why));
                warn_limited!(%why, "Redis rejected a message; check the ACL of the user in bridge.redis.url");
                self.bridge.count_dropped(BridgeDrop::Refused, 1);
            }
            (Some(Kind::Message(_)), reply) => {
                // `PUBLISH_ONCE_SCRIPT` replies with text if it could not record the message's id.
                if let Some(Part::Bytes(why)) = reply {
                    let why = excerpt(&String::from_utf8_lossy(why));
                    warn_limited!(%why, "Redis published a message but did not store its id (maxmemory?); a retry would be a duplicate");
                }
                self.bridge.context.metrics.bridge_messages.of(Direction::Out).inc();
            }
            (Some(Kind::Urgent | Kind::Check) | None, _) => {}
        }
        Ok(())
    }

    /// Queues the messages in flight again if they went to a replica, and otherwise counts them as lost.
    fn close(self, error: &LinkError) {
        let messages: Vec<_> = self.in_flight.into_iter().filter_map(Kind::into_message).collect();
        self.bridge.pending_replies.set(0);
        if matches!(error, LinkError::Replica) {
            self.bridge.outbox.borrow_mut().put_back(messages);
        } else if !messages.is_empty() {
            warn_limited!(
                messages = messages.len(),
                "the connection to bridge.redis.url broke; messages in flight may be lost"
            );
            self.bridge.count_dropped(BridgeDrop::Unanswered, messages.len() as u64);
        }
    }
}

/// Whether an error reply means that Redis is a replica. Redis 6 wraps a script's error in a sentence, so `READONLY` is
/// not always at the start.
fn is_read_only(error: &str) -> bool {
    error.contains("READONLY")
}
