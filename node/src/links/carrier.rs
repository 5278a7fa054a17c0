//! Carries the links of one of this node's own workers to the other nodes, each as a QUIC stream. The worker writes a
//! broadcast once, on its *home link*, and the carrier copies it.
//!
//! | Module | Job |
//! |---|---|
//! | `outbox` | The bytes that wait for one peer, and when they are due |
//! | `outlet` | Writes an outbox to its stream |
//! | `stamper` | Lists the operations of other workers and emitters that causally precede this worker's |
//! | `task` | One carried link from its dial to its end |
//!
//! Invariants:
//! - Each peer receives its frames in the order in which the worker wrote them to the home link.
//! - Copying never waits for a peer. A peer that reads too slowly loses its own link, and the worker resends.
//! - When the home link ends, the peers still receive what the worker has sent.

mod outbox;
mod outlet;
mod stamper;
mod task;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use mesh::NodeId;
use smallvec::SmallVec;

use self::{outlet::Outlet, stamper::Stamper, task::Task};
use super::directory::Port;
use crate::{
    runtime::clock,
    shard::context::Context,
    state::Mesh,
    worker::{
        ProtocolError,
        command::Command,
        decode::decode,
        envelope::{self, EndCause, Envelope},
        event::Event,
        link::Link,
        room_index::bucket,
    },
};

/// The most links of one worker.
const LINKS_MAX: usize = 1_024;
/// Each write wakes a peer. Writes to a peer without known recipients are this far apart for each link of the worker.
const HOLD_PER_LINK: Duration = Duration::from_micros(200);
const HOLD_MAX: Duration = Duration::from_millis(20);
/// Smaller runs of frames are copied, because a slice would keep the whole buffer of its read in memory.
const COPY_BYTES_MAX: usize = 64 << 10;

/// Commands for this node, each with the size of its frame.
pub(super) type Commands = Vec<(Command, usize)>;
type Outlets<'a> = SmallVec<(u8, &'a Arc<Outlet>), 16>;

/// The carried links of one worker.
pub(super) struct Carrier {
    context: Arc<Context>,
    mesh: Mesh,
    home: Arc<Link>,
    port: Port,
    outlets: BTreeMap<u32, Arc<Outlet>>,
    /// The newest frames for all links, which their outboxes will share.
    shared: Vec<u8>,
    stamper: Stamper,
    /// Whether an outbox may have changed since the last flush.
    has_news: bool,
}

impl Carrier {
    /// `None` unless this node carries the links of that worker.
    pub(super) fn of(context: &Arc<Context>, home: &Arc<Link>, port: Port) -> Option<Carrier> {
        let mesh = context.mesh.clone().filter(|_| context.carries_links_of(home.hello()))?;
        let (context, home, outlets) = (context.clone(), home.clone(), BTreeMap::new());
        let stamper = Stamper::new(home.hello().source());
        Some(Carrier { context, mesh, home, port, outlets, shared: Vec::new(), stamper, has_news: false })
    }

    /// Takes the whole frames from `buffer`, passes on those for other nodes, and adds the rest to `own`.
    ///
    /// A broadcast is thus handed to QUIC before this node sends the acks that follow it.
    pub(super) fn forward(&mut self, buffer: &mut BytesMut, own: &mut Commands) -> Result<(), ProtocolError> {
        let result = self.sort(buffer, own);
        self.stamper.end_read(self.context.workers.causes());
        if std::mem::take(&mut self.has_news) {
            self.flush();
        }
        result
    }

    fn sort(&mut self, buffer: &mut BytesMut, own: &mut Commands) -> Result<(), ProtocolError> {
        while let (before, Some(command)) = (buffer.len(), decode(buffer)?) {
            if let Command::Envelope(envelope) = command {
                self.has_news = true;
                self.handle(envelope, own)?;
            } else if matches!(command, Command::Ping) {
                self.outlets.values().for_each(|outlet| outlet.note_worker_ping());
            } else {
                own.push((command, before - buffer.len()));
            }
        }
        Ok(())
    }

    fn handle(&mut self, envelope: Envelope, own: &mut Commands) -> Result<(), ProtocolError> {
        match envelope {
            Envelope::Dial { link, node, buffer_max } => self.dial(link, node, buffer_max)?,
            Envelope::ToOne { link, volatile, frames } => {
                self.stamp_before(link, &frames);
                self.seal();
                if let Some(outlet) = self.outlets.get(&link) {
                    outlet.with_outbox(|outbox| outbox.push_own(detached(frames), volatile));
                }
            }
            Envelope::ToAll { volatile, with_carrier, frames } => {
                self.stamp_all();
                let mut rest = frames.clone();
                while !rest.is_empty() {
                    let (before, command) = (rest.len(), decode(&mut rest)?.ok_or(ProtocolError::PartialFrame)?);
                    self.stamper.note(&command);
                    self.note_recipients(&command);
                    own.extend(with_carrier.then(|| (command, before - rest.len())));
                }
                if volatile || frames.len() > COPY_BYTES_MAX {
                    self.seal();
                    self.share(&detached(frames), volatile);
                } else {
                    self.shared.extend_from_slice(&frames);
                }
            }
            Envelope::HangUp { link, abort } => {
                self.seal();
                match self.outlets.get(&link) {
                    Some(outlet) if abort => outlet.abort(),
                    Some(outlet) => outlet.finish(),
                    None => {}
                }
            }
        }
        Ok(())
    }

    fn dial(&mut self, link: u32, peer: NodeId, buffer_max: usize) -> Result<(), ProtocolError> {
        if self.outlets.contains_key(&link) {
            return Err(ProtocolError::Refused(format!("the carried link {link} is open already")));
        }
        if self.outlets.len() >= LINKS_MAX {
            let message = "the worker has too many carried links";
            self.home.send(Event::Ended { link, cause: EndCause::Unreachable, message });
            return Ok(());
        }
        let outlet = Arc::new(Outlet::new(buffer_max));
        self.outlets.insert(link, outlet.clone());
        let task = Task::new(self.context.clone(), self.home.clone(), link, peer, outlet);
        self.context.workers.spawn(task.run(self.mesh.clone(), self.port));
        Ok(())
    }

    /// Queues, for all peers, the list of other senders' operations that they must apply before the worker's next
    /// frames. This happens at most once per read from the worker's link, when all frames of earlier reads are queued.
    fn stamp_all(&mut self) {
        self.stamper.stamp_all(self.context.workers.causes(), &mut self.shared);
    }

    /// Sends the worker's causal dependencies ahead of frames that go to a single peer. Control frames such as `CREDIT`
    /// have none, so they never pause a link.
    fn stamp_before(&mut self, link: u32, frames: &[u8]) {
        if envelope::is_hello(frames) {
            // `HELLO` starts a new link. Send the pending causal dependencies before it, so that only the older links
            // get them: they list operations that the new link's node may never receive.
            self.stamp_all();
        } else if let Some(outlet) = self.outlets.get(&link).filter(|_| envelope::has_visible_effect(frames)) {
            let stamp = Bytes::from(self.stamper.stamp_one(link, self.context.workers.causes()));
            outlet.with_outbox(|outbox| outbox.push(stamp, false));
        }
    }

    /// Makes a command due at each peer that may have recipients. Only a plain broadcast to rooms can wait.
    fn note_recipients(&self, command: &Command) {
        if matches!(command, Command::Position(_) | Command::AfterRemovals(_)) {
            return;
        }
        let rooms = if let Command::Broadcast(broadcast) = command { &broadcast.target.rooms[..] } else { &[] };
        let buckets: SmallVec<u32, 4> = rooms.iter().map(|room| bucket(room)).collect();
        self.outlets.values().for_each(|outlet| outlet.with_outbox(|outbox| outbox.note_rooms(&buckets)));
    }

    /// Moves the newest frames for all links into the outboxes.
    fn seal(&mut self) {
        if !self.shared.is_empty() {
            self.share(&Bytes::copy_from_slice(&self.shared), false);
            self.shared.clear();
        }
    }

    fn share(&self, frames: &Bytes, volatile: bool) {
        self.outlets.values().for_each(|outlet| outlet.with_outbox(|outbox| outbox.push(frames.clone(), volatile)));
    }

    fn flush(&mut self) {
        self.seal();
        self.outlets.retain(|_, outlet| !outlet.is_aborted());
        let hold = HOLD_MAX.min(HOLD_PER_LINK * u32::try_from(self.outlets.len()).unwrap_or(u32::MAX));
        let now = clock::now();
        // Packets leave one by one, so the order of the peers matters.
        let mut ranked: Outlets<'_> =
            self.outlets.values().map(|it| (it.with_outbox(|outbox| outbox.rank()), it)).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        self.mesh.transmit(|_| {
            for (_, outlet) in &ranked {
                outlet.flush(hold, now);
            }
        });
        let pressure = &self.context.pressure;
        self.outlets.values().for_each(|outlet| outlet.with_outbox(|outbox| outbox.follow_budget(pressure)));
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        self.outlets.values().for_each(|outlet| outlet.finish());
    }
}

fn detached(frames: Bytes) -> Bytes {
    if frames.len() > COPY_BYTES_MAX { frames } else { Bytes::copy_from_slice(&frames) }
}
