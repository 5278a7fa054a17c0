//! The bridge's subscribing connection to Redis. It always receives election messages, and receives application
//! messages while this node is the bridge leader.
//!
//! Invariants:
//! - Messages are processed in the order in which Redis delivers them.
//! - Reading pauses while the inbound buffer is full, so the backlog stays in Redis.
//! - A change of leader takes effect at its exact position among the messages.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use tokio::time::{Instant as Deadline, MissedTickBehavior, interval, sleep_until};

use super::{
    Backoff, Bridge, Side,
    channels::escaped,
    connection::{Link, LinkError},
    inbound::{Inbound, decoder_limits},
    leader::{Election, ElectionMessage, Output},
    rejoin::Rejoin,
    resp::{Part, Reply, put_command},
};
use crate::{
    config::BridgeMode,
    logging::log_limit::{excerpt, warn_limited},
    metrics::BridgeDrop,
    runtime::clock,
    state::shutdown::Urgency,
};

/// The `PING` payload whose echo confirms that all subscriptions are active.
const LISTENING: &str = "listening";
/// The `PING` payload that precedes the subscriptions which an ACL may forbid.
const OPTIONAL: &str = "optional";

/// Runs the subscribing connection and reconnects after errors. Never returns.
pub(super) async fn run(bridge: &Bridge) {
    let mut election = Election::new(bridge.uid.clone());
    let mut inbound = Inbound::new(bridge);
    let (mut backoff, mut rejoin, mut led) = (Backoff::new(), Rejoin::default(), None);
    loop {
        let error = match bridge.connect("hears", decoder_limits(bridge).bytes).await {
            Ok(link) => {
                let mut subscriber = Subscriber {
                    bridge,
                    link,
                    election: &mut election,
                    rejoin: &mut rejoin,
                    inbound: &mut inbound,
                    owes_rests: false,
                    surveyed: BTreeSet::new(),
                    in_optional: false,
                };
                let Err(error) = subscriber.run(led).await;
                bridge.subscribed.take();
                led = Some(election.handle_disconnected());
                bridge.context.metrics.bridge_leads.set(0);
                error
            }
            Err(error) => error,
        };
        bridge.set_status(Side::Subscriber, Some(&error));
        backoff.pause().await;
    }
}

struct Subscriber<'a, 'b> {
    bridge: &'b Bridge,
    link: Link,
    election: &'a mut Election,
    rejoin: &'a mut Rejoin,
    inbound: &'a mut Inbound<'b>,
    /// Whether this node has stepped down and must still send `ElectionMessage::Rests`, which is due once all its
    /// messages are acknowledged.
    owes_rests: bool,
    /// The namespaces to whose requests this node has subscribed because the survey found servers in them.
    surveyed: BTreeSet<String>,
    /// The next replies are those to optional subscriptions.
    in_optional: bool,
}

impl Subscriber<'_, '_> {
    /// Subscribes and handles messages until the connection fails. `led` is whether this node was the bridge's leader
    /// on its previous connection; `None` on the first connection.
    async fn run(&mut self, led: Option<bool>) -> Result<!, LinkError> {
        let is_vacant = match led {
            Some(led) => led,
            None => self.is_first_node().await?,
        };
        self.say(&[&[b"SUBSCRIBE", self.bridge.channels.election().as_bytes()]]).await?;
        self.bridge.set_status(Side::Subscriber, None);
        self.note_reply();
        self.election.handle_connected(is_vacant && !self.rejoin.is_pending(clock::now()), clock::now());
        let mut second = interval(Duration::from_secs(1));
        second.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut surveys = self.bridge.surveyed.subscribe();
        let mut leaving = pin!(self.bridge.context.shutdown.reaches(Urgency::Paced));
        loop {
            self.election.set_distant(self.bridge.context.health.is_distant());
            self.election.handle_timeout(clock::now());
            self.perform().await?;
            if !self.election.awaits_predecessor() {
                self.inbound.process_buffered().await;
                if self.inbound.is_idle() && std::mem::take(&mut self.owes_rests) {
                    self.publish_election_message(ElectionMessage::Rests);
                }
            }
            let due = self.election.poll_timeout().map(Deadline::from_std);
            tokio::select! {
                reply = self.link.next(), if !self.inbound.is_full() => {
                    let mut reply = Some(reply?);
                    self.note_reply();
                    while let Some(next) = reply {
                        self.handle(next).await?;
                        reply = self.link.next_buffered()?;
                    }
                }
                () = self.inbound.settle() => {}
                () = sleep_until(due.unwrap_or_else(Deadline::now)), if due.is_some() => {}
                _ = second.tick() => {
                    // Update the size limit, because a configuration reload may change `socketio.max_payload`.
                    self.link.set_limit(decoder_limits(self.bridge).bytes);
                    self.link.ping().await?;
                }
                _ = surveys.changed(), if self.election.leads() => {
                    let found = surveys.borrow().clone();
                    self.follow_survey(found).await?;
                }
                () = self.bridge.failed_over.notified() => return Err(LinkError::Replica),
                () = &mut leaving, if !self.election.is_leaving() => self.election.leave(clock::now()),
            }
        }
    }

    /// Whether no other node subscribes to the Redis channel on which the bridge's leader is elected. This node then
    /// claims leadership at once, because messages from Redis are lost while there is no leader.
    async fn is_first_node(&mut self) -> Result<bool, LinkError> {
        match self.link.query(&[b"PUBSUB", b"NUMSUB", self.bridge.channels.election().as_bytes()]).await {
            Ok(reply) => Ok(matches!(reply[..], [_, Part::Integer(0)])),
            // The user's ACL may forbid `PUBSUB`.
            Err(LinkError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn note_reply(&mut self) {
        let now = clock::now();
        self.rejoin.note_reply(now, |within| self.bridge.context.absences.has_recent(within, now));
    }

    async fn perform(&mut self) -> Result<(), LinkError> {
        while let Some(output) = self.election.poll_output() {
            match output {
                Output::Listen => self.subscribe().await?,
                Output::StepDown => {
                    self.unsubscribe().await?;
                    self.owes_rests = true;
                }
                Output::Publish(word) => self.publish_election_message(word),
            }
        }
        self.bridge.context.metrics.bridge_leads.set(i64::from(self.election.leads()));
        Ok(())
    }

    fn publish_election_message(&self, word: ElectionMessage) {
        let text = format!("{} {}", word.as_str(), self.bridge.uid);
        self.bridge.publish_now(self.bridge.channels.election(), text.as_bytes());
    }

    async fn subscribe(&mut self) -> Result<(), LinkError> {
        let (patterns, channels) = self.subscriptions();
        self.change(b"PSUBSCRIBE", &patterns).await?;
        self.change(b"SUBSCRIBE", &channels).await?;
        for channel in &self.bridge.python_channels {
            self.say(&[&[b"PING", OPTIONAL.as_bytes()], &[b"PSUBSCRIBE", escaped(channel).as_bytes()]]).await?;
        }
        // Redis replies in order, so the reply to this ping confirms all subscriptions.
        self.say(&[&[b"PING", LISTENING.as_bytes()]]).await
    }

    async fn unsubscribe(&mut self) -> Result<(), LinkError> {
        let (mut patterns, channels) = self.subscriptions();
        patterns.extend(self.bridge.python_channels.iter().map(|channel| escaped(channel)));
        self.follow_survey(BTreeSet::new()).await?;
        self.change(b"PUNSUBSCRIBE", &patterns).await?;
        self.change(b"UNSUBSCRIBE", &channels).await
    }

    /// Subscribes to the requests of exactly these namespaces, besides the configured ones.
    async fn follow_survey(&mut self, mut found: BTreeSet<String>) -> Result<(), LinkError> {
        let configured = self.bridge.namespaces();
        found.retain(|namespace| !configured.contains(namespace));
        let channel = |namespace: &String| self.bridge.channels.request(namespace);
        let added: Vec<String> = found.difference(&self.surveyed).map(channel).collect();
        let removed: Vec<String> = self.surveyed.difference(&found).map(channel).collect();
        self.surveyed = found;
        self.change(b"SUBSCRIBE", &added).await?;
        self.change(b"UNSUBSCRIBE", &removed).await
    }

    /// The patterns and channels that the leader subscribes to.
    ///
    /// Socket.IO servers expect one response per subscriber of a request channel, not counting pattern subscribers. So
    /// this node subscribes by name to the request channels that it responds to, and by pattern to the rest.
    fn subscriptions(&self) -> (Vec<String>, Vec<String>) {
        let (names, settings) = (&self.bridge.channels, &self.bridge.redis);
        let mut channels: Vec<String> = settings.channels.iter().map(|channel| channel.name.clone()).collect();
        if self.bridge.is_plain_feed {
            return (Vec::new(), channels);
        }
        let mut patterns = vec![names.broadcasts()];
        if settings.mode == BridgeMode::Both {
            channels.extend(self.bridge.namespaces().iter().map(|namespace| names.request(namespace)));
        }
        // Commands must also arrive for the namespaces that have no subscription of their own: those that match a `*`
        // pattern, and those of workers.
        let node = self.bridge.context.settings();
        let has_patterns = node.config.namespaces.iter().any(|one| one.name.contains('*'));
        if settings.mode != BridgeMode::Both || has_patterns || node.config.workers.enabled {
            patterns.push(names.requests());
        }
        (patterns, channels)
    }

    async fn change(&mut self, verb: &[u8], subscriptions: &[String]) -> Result<(), LinkError> {
        if subscriptions.is_empty() {
            return Ok(());
        }
        let args: Vec<&[u8]> = std::iter::once(verb).chain(subscriptions.iter().map(String::as_bytes)).collect();
        self.say(&[&args]).await
    }

    async fn say(&mut self, commands: &[&[&[u8]]]) -> Result<(), LinkError> {
        let mut out = BytesMut::new();
        commands.iter().for_each(|args| put_command(&mut out, args));
        self.link.send(&out).await
    }

    /// Handles one reply or pushed message from Redis.
    async fn handle(&mut self, reply: Reply) -> Result<(), LinkError> {
        match reply.as_slice() {
            [Part::Bytes(kind), Part::Bytes(text)] if kind == "pong" && text == LISTENING => {
                self.in_optional = false;
                self.election.handle_listening(clock::now());
            }
            [Part::Bytes(kind), Part::Bytes(text)] if kind == "pong" && text == OPTIONAL => self.in_optional = true,
            [Part::Bytes(kind), Part::Bytes(channel), _] if kind == "subscribe" || kind == "unsubscribe" => {
                let mut subscribed = self.bridge.subscribed.borrow_mut();
                match str::from_utf8(channel).ok().and_then(|name| self.bridge.channels.request_namespace(name)) {
                    Some(namespace) if kind == "subscribe" => _ = subscribed.insert(namespace.to_owned()),
                    Some(namespace) => _ = subscribed.remove(namespace),
                    None => {}
                }
            }
            [Part::Error(_)] if self.in_optional => {
                warn_limited!(
                    "Redis refuses a channel of bridge.redis.python_channels; allow it in the ACL, or remove it"
                );
            }
            [Part::Bytes(kind), Part::Bytes(channel), payload] if kind == "message" => {
                self.message(channel, payload).await;
            }
            [Part::Bytes(kind), _, Part::Bytes(channel), payload] if kind == "pmessage" => {
                // Skip the pattern's copy of a request if this node also subscribes to its channel by name, because the
                // request then arrives as a `message` too.
                let requested =
                    std::str::from_utf8(channel).ok().and_then(|name| self.bridge.channels.request_namespace(name));
                if !requested.is_some_and(|namespace| self.bridge.responds_in(namespace)) {
                    self.message(channel, payload).await;
                }
            }
            // Fail on a rejected subscription, or a bridge that misses some channels would look healthy.
            [Part::Error(why)] => return Err(LinkError::Refused(excerpt(&String::from_utf8_lossy(why)))),
            _ => {}
        }
        Ok(())
    }

    /// Dispatches a broadcast, a request or an election message by its channel.
    async fn message(&mut self, channel: &Bytes, payload: &Part) {
        let (channel, payload) = match (ByteString::try_from(channel.clone()), payload) {
            (Ok(channel), Part::Bytes(payload)) => (channel, payload),
            (Ok(channel), Part::TooLarge(bytes)) => {
                warn_limited!(channel = %excerpt(&channel), bytes, "dropping a message from Redis that exceeds socketio.max_payload");
                return self.bridge.count_dropped(BridgeDrop::TooLarge, 1);
            }
            (Ok(_) | Err(_), _) => {
                warn_limited!("dropping a message from Redis whose channel name is not UTF-8");
                return self.bridge.count_dropped(BridgeDrop::Malformed, 1);
            }
        };
        if channel == self.bridge.channels.election() {
            self.handle_election_message(payload);
        } else if self.election.leads() {
            self.inbound.buffer(channel, payload.clone());
        } else if let Some(namespace) = self.bridge.channels.request_namespace(&channel) {
            self.inbound.request(namespace, payload, false).await;
        }
    }

    /// Handles an election message. Those from other clusters and from beyond a partition are ignored.
    fn handle_election_message(&mut self, payload: &[u8]) {
        let text = std::str::from_utf8(payload).ok().and_then(|text| text.split_once(' '));
        let Some((word, by)) = text.and_then(|(word, by)| Some((ElectionMessage::parse(word)?, by))) else {
            warn_limited!("ignoring a malformed message on the Redis channel in which nodes elect their leader");
            return self.bridge.count_dropped(BridgeDrop::Malformed, 1);
        };
        if self.bridge.is_peer(by) || (self.rejoin.is_pending(clock::now()) && self.bridge.is_ours(by)) {
            self.election.handle_message(word, by, clock::now());
        }
    }
}
