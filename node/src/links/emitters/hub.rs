//! Numbers the batches of this node's emitters, and routes all batches to their feeds and to the other nodes.
//!
//! Invariants:
//! - The hub never waits, so a feed and an outbox receive batches in the order of their positions.
//! - A batch that is sent again keeps its place, also through another node.
//! - A confirmed batch is on at least half of the nodes, unless they are silent. One that changes rooms is on all.
//! - A node that has had no emitter sends nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use mesh::Responder;
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    task::JoinSet,
};

use super::{
    feed::{Batch, Feed, Progress, UNLINK_AFTER},
    outbox::{self, Delivery, Outbox, Outcome},
    recent::Recent,
    storing::{self, Job},
    wire::{self, ChunkReply, Header, Origin, Request, Summary, WINDOW_MAX},
};
use crate::{
    formats::maps::HashMap,
    links::directory::{self, Peer},
    logging::log_limit::warn_limited,
    runtime::{clock, random, time::next_tick},
    shard::context::Context,
    worker::{
        causes::Version,
        command::Command,
        emitted::{self, BatchId, Input, Operations, Place, Submission},
    },
};

const HEARTBEAT: Duration = Duration::from_secs(1);
const STREAM_IDLE: Duration = Duration::from_secs(600);
/// Bytes of this node's emitters that have not taken effect. Further batches are refused, and sent again.
const OPEN_BYTES: u32 = 32 << 20;
/// What a batch, and each of its operations, is charged in addition to the frames.
const OVERHEAD_BYTES: usize = 512;

/// Serves emitters. Never returns.
pub(crate) async fn run(context: &Arc<Context>) {
    let Some(mut inputs) = context.workers.emitted().take_receiver() else { return std::future::pending().await };
    let (mut hub, mut tick) = (Hub::new(context.clone()), pin!(next_tick(Duration::ZERO)));
    loop {
        random::select! {
            () = context.workers.completed(), if hub.admitting_us.is_none() => hub.admitting_us = Some(clock::wall_us()),
            Some(input) = inputs.recv() => match input {
                Input::Emitter(submission) => hub.accept(submission),
                Input::Peer(request, responder) => hub.serve(&request, responder),
                Input::Heads(heads, done) => hub.skip_to(heads, done),
                Input::Flush(done) => hub.flush(done),
            },
            Some(_) = hub.tasks.join_next() => {}
            () = &mut tick => {
                tick.set(next_tick(HEARTBEAT));
                hub.tick();
            }
        }
    }
}

/// The batches that another node is sending.
struct Incoming {
    /// The number of the last chunk.
    number: u64,
    /// The reply to that chunk, once its batches are dispatched.
    reply: watch::Receiver<ChunkReply>,
    incomplete: BytesMut,
    /// The chunks that have overtaken an earlier one, by their numbers.
    early: BTreeMap<u64, (Bytes, Responder)>,
    used_at: Instant,
}

struct Hub {
    context: Arc<Context>,
    /// The place of the next batch in this node's feed.
    next: Place,
    /// The version of `Causes` when this node's emitter feed last listed its causal dependencies. The next batch lists
    /// only later changes.
    stamped: Version,
    /// When this node began to admit clients.
    admitting_us: Option<u64>,
    open: Arc<Semaphore>,
    recent: Recent,
    feeds: HashMap<u64, Feed>,
    /// The place after each feed's last batch, and when the feed was last active.
    heads: HashMap<u64, (Place, Instant)>,
    outboxes: HashMap<Peer, Outbox>,
    streams: HashMap<u64, Incoming>,
    tasks: JoinSet<()>,
}

impl Hub {
    fn new(context: Arc<Context>) -> Hub {
        // The key of a feed is the text of a worker's id.
        let letters = random::unique().to_be_bytes().map(|byte| (if byte < 128 { b'a' } else { b'A' }) + byte % 26);
        let next = Place { feed: u64::from_be_bytes(letters), after: 0, after_us: 0 };
        let (stamped, admitting_us, recent, feeds, heads, outboxes, streams, tasks) = Default::default();
        let open = Arc::new(Semaphore::new(OPEN_BYTES as usize));
        Hub { context, next, stamped, admitting_us, open, recent, feeds, heads, outboxes, streams, tasks }
    }

    fn accept(&mut self, Submission { id, place, frames, operations, done }: Submission) {
        let weight = u32::try_from(frames.len() + OVERHEAD_BYTES * (1 + operations.len())).unwrap_or(u32::MAX);
        let Ok(share) = self.open.clone().try_acquire_many_owned(weight.min(OPEN_BYTES)) else { return };
        let earlier = self.recent.place_of(id).or(place);
        // After a refusal the emitter tries another node. It knows those from the reply to its first batch.
        if self.context.health.is_distant() && id.number > 1 && self.recent.redirect(id.emitter, clock::now()) {
            return;
        }
        let place = earlier.unwrap_or(self.next);
        // A resent batch lists no causal dependencies, because they could include the batch's own effects, and make it
        // wait for them.
        let is_new = earlier.is_none() && !operations.is_empty();
        let origin = is_new.then(|| self.stamp());
        if is_new {
            self.next = Place { after: place.after + operations.len() as u64, after_us: clock::wall_us(), ..place };
        }
        let to_store = operations.iter().enumerate().filter_map(|(index, (command, bytes))| {
            Some((index, (place.after + 1 + index as u64, storing::stored(&self.context, command)?.clone(), *bytes)))
        });
        let (stored, messages): (Vec<_>, Vec<_>) = to_store.unzip();
        let retained = operations.iter().filter_map(|(command, _)| storing::retained(&self.context, command).cloned());
        let retained = Vec::from_iter(retained);
        let (count, header) = (stored.len(), Header { stored, origin, ..Header::new(Some(id), place) });
        let at_peers = self.forward(&header, &frames);
        if earlier.is_none() {
            self.recent.note_own(id, place, operations.len());
        }
        // After a join or a leave, the job may cause another sender's event, which must find the rooms changed.
        let changes_rooms = operations.iter().any(|(command, _)| matches!(command, Command::Bulk(_)));
        let enough = if changes_rooms { at_peers.len() } else { at_peers.len() / 2 };
        let here = self.apply(header, operations, earlier.is_none());
        let ((submit, start), (outcomes, mut replies)) = (oneshot::channel(), mpsc::unbounded_channel());
        if count > 0 || !retained.is_empty() {
            self.feed(place.feed).store(Job { messages, retained, start, outcomes });
        }
        // Returning early drops `done`, and the emitter sends the batch again.
        self.tasks.spawn(async move {
            let (Ok(()), at_peers) = tokio::join!(here, outbox::outcomes(at_peers, enough)) else { return };
            let mut problems = BTreeSet::new();
            if earlier.is_some() || !at_peers.contains(&Outcome::Duplicate) {
                let _ = submit.send(());
                for _ in 0..count {
                    let Some(failure) = replies.recv().await else { return };
                    problems.extend(failure.map(|why| format!("a history room may not have stored an event: {why}")));
                }
            }
            let _ = done.send(problems.into_iter().collect());
            drop(share);
        });
    }

    fn stamp(&mut self) -> Origin {
        let stamp;
        (stamp, self.stamped) = self.context.workers.causes().stamp(self.next.feed, self.stamped);
        Origin { node: self.context.node.0, stamp, removals: self.context.workers.causes().removals(self.next.feed) }
    }

    /// Handles a peer's request. Dropping the responder refuses it.
    fn serve(&mut self, request: &[u8], responder: Responder) {
        let Some((Ok(request), bytes)) = wire::decode(&mut request.into()) else { return };
        match request {
            Request::Find(id) => responder.answer(wire::json(&self.recent.place_of(id))),
            Request::Heads => {
                responder.answer(wire::json(&self.heads.values().map(|(place, _)| place).collect::<Vec<_>>()));
            }
            Request::Chunk { stream, number } | Request::Ahead { stream, number } => {
                self.reorder(stream, number, bytes, responder);
            }
        }
    }

    /// Keeps a chunk that has overtaken another. Handles any other, and then those that have waited for it.
    fn reorder(&mut self, stream: u64, number: u64, chunk: Bytes, responder: Responder) {
        if let Some(known) = self.streams.get_mut(&stream)
            && (2..=WINDOW_MAX as u64).contains(&number.saturating_sub(known.number))
        {
            known.early.insert(number, (chunk, responder));
            return;
        }
        let mut next = Some((number, (chunk, responder)));
        while let Some((number, (chunk, responder))) = next {
            let Some(mut reply) = self.receive(stream, number, &chunk) else {
                return responder.answer(wire::json(&ChunkReply::None));
            };
            self.tasks.spawn(async move {
                let body = reply.wait_for(Option::is_some).await.map(|reply| wire::json(&*reply));
                if let Ok(body) = body {
                    responder.answer(body);
                }
            });
            next = self.streams.get_mut(&stream).and_then(|known| known.early.remove_entry(&(known.number + 1)));
        }
    }

    /// Applies the batches that a chunk completes. Returns `None` if the chunk does not continue a stream.
    fn receive(&mut self, stream: u64, number: u64, chunk: &Bytes) -> Option<watch::Receiver<ChunkReply>> {
        let mut buffer = match self.streams.get_mut(&stream) {
            Some(known) if number <= known.number => return Some(known.reply.clone()),
            Some(known) if number == known.number + 1 => std::mem::take(&mut known.incomplete),
            None if number == 0 => BytesMut::new(),
            Some(_) | None => return None,
        };
        buffer.extend_from_slice(chunk);
        let (mut dispatched, mut duplicates) = (Vec::new(), Vec::new());
        while let Some((header, frames)) = wire::decode::<Header>(&mut buffer) {
            let (Ok(header), Ok(operations)) = (header, emitted::operations(&frames)) else {
                warn_limited!("dropping an undecodable batch of an emitter from another node");
                continue;
            };
            if self.context.settings().config.workers.enabled {
                header.latest.iter().for_each(|summary| self.skip_duplicate(*summary));
                duplicates
                    .extend(header.id.filter(|id| self.recent.place_of(*id).is_some_and(|it| it != header.place)));
                dispatched.push(self.apply(header, operations, false));
            }
        }
        let (set_reply, reply) = watch::channel(None);
        self.tasks.spawn(async move {
            join_all(dispatched).await;
            set_reply.send_replace(Some(duplicates));
        });
        let incomplete = if buffer.is_empty() { BytesMut::new() } else { buffer };
        let early = self.streams.remove(&stream).map(|known| known.early).unwrap_or_default();
        self.streams
            .insert(stream, Incoming { number, reply: reply.clone(), incomplete, early, used_at: clock::now() });
        Some(reply)
    }

    /// An emitter repeats a batch elsewhere when its node is cut off. That node's feed then has no gap at the batch.
    fn skip_duplicate(&mut self, Summary { id, place, operations }: Summary) {
        if self.recent.place_of(id).is_some_and(|known| known != place) {
            // The operations of a known batch are only counted.
            let placeholders = (0..operations).map(|_| (Command::Ping, 0)).collect();
            drop(self.apply(Header::new(Some(id), place), placeholders, false));
        }
    }

    /// Expires old state, and sends the heartbeat by which a node finds out that it has missed the last batches.
    fn tick(&mut self) {
        let now = clock::now();
        self.recent.expire(now);
        self.streams.retain(|_, stream| now < stream.used_at + STREAM_IDLE);
        self.heads.retain(|_, (_, at)| now < *at + 2 * UNLINK_AFTER);
        self.feeds.retain(|_, feed| !feed.has_ended());
        if self.next.after > 0 || !self.outboxes.is_empty() {
            let heartbeat = Header::new(None, self.next);
            drop(self.forward(&heartbeat, &[]));
            drop(self.apply(heartbeat, Vec::new(), false));
        }
    }

    fn skip_to(&mut self, heads: Vec<Place>, done: oneshot::Sender<()>) {
        let apply = |place| self.apply(Header::new(None, place), Vec::new(), false);
        let dispatched = join_all(heads.into_iter().map(apply));
        self.tasks.spawn(async move {
            dispatched.await;
            drop(done);
        });
    }

    fn flush(&mut self, done: oneshot::Sender<()>) {
        let heartbeat = wire::encode(&Header::new(None, self.next), &[]);
        let behind = self.outboxes.values().filter(|outbox| outbox.is_behind());
        let deliveries = behind.map(|outbox| outbox.send(&self.context, None, heartbeat.clone())).collect();
        self.tasks.spawn(async move {
            outbox::outcomes(deliveries, usize::MAX).await;
            drop(done);
        });
    }

    fn forward(&mut self, header: &Header, frames: &[u8]) -> Vec<Delivery> {
        let peers = directory::peers(&self.context);
        self.outboxes.retain(|peer, outbox| peers.contains(peer) && !outbox.has_ended());
        let bytes = if self.outboxes.len() < peers.len() {
            wire::encode(&Header { latest: self.recent.own(), ..header.clone() }, frames)
        } else {
            wire::encode(header, frames)
        };
        for peer in peers {
            let open = || Outbox::open(self.context.clone(), peer.0, &mut self.tasks);
            self.outboxes.entry(peer).or_insert_with(open);
        }
        self.outboxes.values().map(|outbox| outbox.send(&self.context, header.id, bytes.clone())).collect()
    }

    fn apply(&mut self, header: Header, operations: Operations, relays: bool) -> oneshot::Receiver<()> {
        let ((dispatched, done), place) = (oneshot::channel(), header.place);
        let (head, active_at) = self.heads.entry(place.feed).or_insert((place, clock::now()));
        (head.after, *active_at) = (head.after.max(place.after + operations.len() as u64), clock::now());
        let predecessor = header.id.and_then(|id| self.predecessor(id, place.feed));
        let progress = header.id.and_then(|id| self.recent.insert(id, place, clock::now()));
        let had_clients = self.admitting_us.is_some_and(|since| since < place.after_us);
        self.feed(place.feed).apply(Batch {
            header,
            operations,
            progress,
            predecessor,
            relays,
            had_clients,
            dispatched,
        });
        done
    }

    /// The emitter's previous batch, if one in this feed could overtake it. That happens when an emitter changes nodes.
    fn predecessor(&mut self, id: BatchId, feed: u64) -> Option<Progress> {
        let previous = BatchId { number: id.number.checked_sub(1).filter(|number| *number > 0)?, ..id };
        if self.recent.place_of(previous).is_some() {
            return self.recent.progress_outside(previous, feed);
        }
        // Either this node lags, or that batch is old or was refused. Of half of the peers, one has a confirmed batch.
        let progress = self.recent.expect(previous, clock::now());
        let (context, heads, awaited) = (self.context.clone(), self.heads.clone(), progress.clone());
        self.tasks.spawn(async move {
            let place = wire::find(&context, previous, directory::peers(&context).len().div_ceil(2)).await;
            let is_past = |place: Place| {
                heads.get(&place.feed).is_some_and(|(head, _)| head.after > place.after)
                    || context.workers.continuity().has_passed(&Feed::id_of(place), place.after)
            };
            if place.is_none_or(is_past) {
                awaited.abandon();
            }
        });
        Some(progress)
    }

    fn feed(&mut self, key: u64) -> &Feed {
        if self.feeds.get(&key).is_some_and(Feed::has_ended) {
            self.feeds.remove(&key);
        }
        self.feeds.entry(key).or_insert_with(|| Feed::start(self.context.clone(), &mut self.tasks))
    }
}
