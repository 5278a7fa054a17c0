//! One question to many clients: every shard of every node asks those it has, and the shard that wants to know collects the
//! answers.
//!
//! Invariants: the question is encoded once, with one ack id for all; each shard says how many it asks and then what became
//! of each, so that what was said before a node died is known; a survey ends when the last has spoken, and at the latest
//! `GRACE` after its timeout: nodes that have not said everything by then, or whose link broke, are named; what it collects
//! is bounded in bytes; it goes through the shards' mailboxes, this one's too, so that it never ends inside the call that
//! started it.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use indexmap::IndexSet;
use mesh::{LANES, MemberState, NodeId, room::RoomKey, wire::survey};
use protocol::socketio::{Args, ROOT_NAMESPACE};

use super::{Asker, EVERYONE, Gateway, Overlap, asks::Waiter, overlap::Digests};
use crate::{
    metrics::Sent,
    shard::{
        handler::{Audience, Socket},
        message::Message,
    },
    util::conn_key::ConnKey,
};

mod tally;

use tally::{Observer, Tally};

/// Rooms that one message of the mesh can name; a survey of more rooms is sent in parts.
const PART_ROOMS: usize = 255;
/// A room that nobody is in: no name has such a character.
const NOBODY: &str = "\0";
/// How long after the timeout other nodes may take to say who was silent.
const GRACE: Duration = Duration::from_millis(250);

/// What many clients answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answers {
    /// Each client's, in the order in which they came.
    pub answers: Vec<Args>,
    /// How many were asked.
    pub asked: usize,
    /// How many of them did not answer in time, or went away.
    pub silent: usize,
    /// Names of the nodes that were not heard to the end: they may have asked others too.
    pub unheard: Vec<String>,
}

/// What the observer of a survey gets.
#[derive(Debug)]
pub(crate) enum Progress {
    /// The event went to this many clients. Reported once, and only if every node has reported its share.
    Counted(usize),
    /// The acknowledgement of one client. It may come before the count.
    Reply(Args),
}

/// Who is told the answers.
pub(crate) type Collector = Box<dyn FnOnce(&mut Socket<'_>, Answers)>;

/// A question to many clients, as every shard gets it.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) audience: Audience,
    /// The ack id.
    pub(crate) id: u64,
    pub(crate) payload: Bytes,
    pub(crate) due: Instant,
    pub(crate) back: Back,
}

/// Where answers go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Back {
    pub(crate) node: NodeId,
    pub(crate) shard: u8,
    pub(crate) survey: u64,
}

/// What a shard says about a survey.
#[derive(Debug)]
pub(crate) enum Report {
    /// So many clients are asked; once by each of the node's `shards`.
    Asked { clients: usize, shards: u8 },
    /// One of them answered.
    Answer(Args),
    /// One of them did not.
    Silence,
}

/// The surveys that were started on this shard and are under way.
#[derive(Default)]
pub(super) struct Surveys {
    next: u64,
    open: HashMap<u64, Open>,
    due: BTreeSet<(Instant, u64)>,
}

/// What its end is for.
enum Purpose {
    /// Who wants the answers.
    Ask(Asker, Collector),
    /// An observer, which already has everything by then.
    Stream,
    /// An order that waits (`settling`).
    Settle(u64),
}

struct Open {
    purpose: Purpose,
    give_up_at: Instant,
    tally: Tally,
}

impl Surveys {
    /// When the next one is given up.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.due.first().map(|(due, _)| *due)
    }

    fn insert(&mut self, survey: u64, open: Open) {
        self.due.insert((open.give_up_at, survey));
        self.open.insert(survey, open);
    }

    fn take(&mut self, survey: u64) -> Option<Open> {
        let open = self.open.remove(&survey)?;
        self.due.remove(&(open.give_up_at, survey));
        Some(open)
    }
}

impl Gateway {
    /// Starts a survey whose replies `collector` gets at its end.
    pub(crate) fn survey(&mut self, asker: &Asker, collector: Collector, survey: Survey, timeout: Duration) {
        self.start_survey(Purpose::Ask(asker.clone(), collector), None, survey, timeout);
    }

    /// Starts a survey whose progress `observer` gets as it happens.
    pub(crate) fn stream_survey(&mut self, observer: Observer, survey: Survey, timeout: Duration) {
        self.start_survey(Purpose::Stream, Some(observer), survey, timeout);
    }

    fn start_survey(&mut self, purpose: Purpose, observer: Option<Observer>, survey: Survey, timeout: Duration) {
        let (back, give_up_at, others) = (survey.back, survey.due + GRACE, self.other_nodes());
        let parts = split(survey);
        let nodes = others.iter().copied().chain([back.node]);
        let tally = Tally::new(nodes, parts.len(), self.settings.session.max_payload).observed_by(observer);
        self.surveys.insert(back.survey, Open { purpose, give_up_at, tally });
        for part in parts.into_iter().map(Arc::new) {
            if !others.is_empty() {
                let bytes = to_wire(&part, timeout).encode();
                self.sends.extend(others.iter().map(|node| (*node, self.shard % LANES, bytes.clone())));
            }
            for outgoing in &mut self.outgoing {
                outgoing.push(Message::Survey(part.clone()));
            }
        }
    }

    /// Asks nobody, on one node: what its shards say about it comes behind all that they sent to sockets of this shard.
    pub(super) fn sound_out(&mut self, node: NodeId, settling: u64, due: Instant) {
        let back = self.next_survey();
        let tally = Tally::new([node].into_iter(), 1, 0);
        self.surveys.insert(back.survey, Open { purpose: Purpose::Settle(settling), give_up_at: due, tally });
        let audience = Audience::of_room(ROOT_NAMESPACE.into(), NOBODY.into());
        let survey = to_wire(&Survey { audience, id: 0, payload: Bytes::new(), due, back }, Duration::ZERO);
        self.sends.push((node, self.shard % LANES, survey.encode()));
    }

    /// The return address for a new survey of this shard.
    pub(crate) fn next_survey(&mut self) -> Back {
        self.surveys.next += 1;
        Back { node: self.context.node, shard: self.shard, survey: self.surveys.next }
    }

    /// Asks the clients of this shard.
    pub(super) fn handle_survey(&mut self, survey: &Survey) {
        let members = self.audience(&survey.audience);
        let shards = u8::try_from(self.context.shards.len()).unwrap_or(u8::MAX);
        self.report(survey.back, Report::Asked { clients: members.len(), shards });
        for key in members {
            let socket = self.asker(key, &survey.audience.namespace);
            let asked = socket
                .is_some_and(|socket| self.expect(&socket, survey.id, survey.due, Waiter::Survey(survey.back)).is_ok());
            let connection = self.connections.get_mut(key).filter(|_| asked);
            match connection.map(|connection| connection.send_payload(&survey.payload)) {
                Some(Ok(())) => {
                    self.tally.note_sent(Sent::Event);
                    self.touch(key);
                }
                // It was encoded by a node, so it can be read; if not, time gives it up.
                Some(Err(error)) => tracing::error!(%error, "a question that a node made cannot be read"),
                None => self.report(survey.back, Report::Silence),
            }
        }
    }

    /// What a shard, of this node or another, says about a survey of this one.
    pub(super) fn handle_report(&mut self, from: NodeId, survey: u64, report: Report, now: Instant) {
        let Some(open) = self.surveys.open.get_mut(&survey) else { return };
        open.tally.add(from, report);
        if open.tally.is_complete() {
            self.end_survey(survey, now);
        }
    }

    /// Says something about a survey to the shard that started it.
    pub(super) fn report(&mut self, back: Back, report: Report) {
        let Back { node, shard, survey } = back;
        if node == self.context.node {
            return self.tell_shard(shard, Message::Report { from: node, survey, report });
        }
        let what = match report {
            Report::Asked { clients, shards } => {
                survey::What::Asked { clients: u32::try_from(clients).unwrap_or(u32::MAX), shards }
            }
            Report::Answer(Args { json, attachments }) => survey::What::Answer { json, attachments },
            Report::Silence => survey::What::Silence,
        };
        self.sends.push((node, shard % LANES, survey::Report { shard, survey, what }.encode()));
    }

    /// A node cannot be reached: what it has not said will not be heard.
    pub(super) fn lose_surveyed(&mut self, node: NodeId, now: Instant) {
        let open = self.surveys.open.iter().filter(|(_, open)| open.tally.awaited().any(|awaited| awaited == node));
        let concerned: Vec<u64> = open.map(|(survey, _)| *survey).collect();
        for survey in concerned {
            let name = self.name_of(node);
            let Some(open) = self.surveys.open.get_mut(&survey) else { continue };
            open.tally.give_up(node, name);
            if open.tally.is_complete() {
                self.end_survey(survey, now);
            }
        }
    }

    /// Ends what has waited long enough.
    pub(super) fn give_up_surveys(&mut self, now: Instant) {
        while let Some((due, survey)) = self.surveys.due.first().copied()
            && due <= now
        {
            self.end_survey(survey, now);
        }
    }

    fn end_survey(&mut self, survey: u64, now: Instant) {
        let Some(mut open) = self.surveys.take(survey) else { return };
        let waiting: Vec<NodeId> = open.tally.awaited().collect();
        for node in waiting {
            open.tally.give_up(node, self.name_of(node));
        }
        match open.purpose {
            Purpose::Ask(asker, collector) => {
                self.call(asker, now, |_, socket| collector(socket, open.tally.into_answers()));
            }
            Purpose::Stream => {}
            Purpose::Settle(settling) => self.handle_settled(settling, now),
        }
    }

    /// Nodes that are not known to be down.
    fn other_nodes(&self) -> Vec<NodeId> {
        let Some(mesh) = &self.context.mesh else { return Vec::new() };
        let view = mesh.view();
        let alive = view.members.iter().chain(&view.outside).filter(|member| member.state != MemberState::Down);
        alive.map(|member| member.node).filter(|node| *node != self.context.node).collect()
    }

    fn name_of(&self, node: NodeId) -> String {
        let view = self.context.mesh.as_ref().map(mesh::Mesh::view);
        let mut all = view.iter().flat_map(|view| view.members.iter().chain(&view.outside));
        let known = all.find(|member| member.node == node).map(|member| member.name.clone());
        known.unwrap_or_else(|| self.settings.config.cluster.node.clone())
    }

    /// Who of this shard is meant, each once.
    pub(super) fn audience(&self, audience: &Audience) -> IndexSet<ConnKey> {
        let Audience { namespace, rooms, except } = audience;
        let everyone = [bytestring::ByteString::from_static(EVERYONE)];
        let rooms = if rooms.is_empty() { &everyone[..] } else { &rooms[..] };
        let members = rooms.iter().flat_map(|room| self.named(namespace, room));
        let digests = Digests::among(except);
        let members = members.filter(|key| !digests.cover_connection(self, *key, namespace));
        let except: IndexSet<ConnKey> = except.iter().flat_map(|room| self.named(namespace, room)).collect();
        members.filter(|key| !except.contains(key)).collect()
    }

    /// Who of this shard is in a room, or is the one socket of this id.
    fn named(&self, namespace: &str, name: &str) -> Vec<ConnKey> {
        if let Some(asker) = self.asker_of(name) {
            return if asker.namespace == namespace { vec![asker.key] } else { Vec::new() };
        }
        let room = self.rooms.find(&RoomKey::new(namespace, name)).and_then(|id| self.rooms.get(id));
        room.map(|room| room.members().copied().collect()).unwrap_or_default()
    }
}

/// Splits a survey into parts that the mesh can carry. Each part excludes the rooms of the parts before it.
fn split(survey: Survey) -> Vec<Survey> {
    let Audience { namespace, rooms, except } = &survey.audience;
    if rooms.len() <= PART_ROOMS {
        return vec![survey];
    }
    let overlap = Overlap::new(rooms, except.len());
    let parts = rooms.chunks(PART_ROOMS).enumerate().map(|(at, rooms)| {
        let except = [except.clone(), overlap.excluding(at * PART_ROOMS)].concat();
        let audience = Audience { namespace: namespace.clone(), rooms: rooms.into(), except };
        Survey { audience, payload: survey.payload.clone(), ..survey }
    });
    parts.collect()
}

/// The question as other nodes get it.
fn to_wire(survey: &Survey, timeout: Duration) -> survey::Survey {
    let Survey { audience, id, payload, back, .. } = survey;
    survey::Survey {
        shard: back.shard,
        survey: back.survey,
        id: *id,
        timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
        namespace: audience.namespace.clone(),
        rooms: audience.rooms.to_vec(),
        except: audience.except.clone(),
        payload: payload.clone(),
    }
}
