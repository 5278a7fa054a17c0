//! Joins and history reads that wait for the store or for the owner.
//!
//! Invariants: a failed read of a local client is retried until its deadline, because the slot may have a new owner in a moment; no
//! read is in flight twice.

use std::{collections::HashMap, time::Instant};

use super::deferred::Early;
use crate::{
    room::RoomKey,
    slot::{
        Answer, Ask, Found, Want,
        context::Outputs,
        election::Terms,
        log::{Range, Reply, RoomFacts, UNREACHABLE},
    },
};

/// A join that waits for the owner.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingJoin {
    pub(crate) ask: Ask,
    pub(crate) want: Want,
    pub(crate) deadline: Instant,
    /// The member shows itself, and is told who is there.
    pub(crate) present: bool,
    /// It knows more of the room than this node did, so the owner was asked where the room stands.
    pub(crate) checked: bool,
}

impl PendingJoin {
    pub(crate) fn new(ask: Ask, want: Want, deadline: Instant, present: bool) -> PendingJoin {
        PendingJoin { ask, want, deadline, present, checked: false }
    }

    /// What comes after `n` may be on its way here, and must not be given to it: it was shown some of that, or has to come
    /// behind it.
    pub(crate) fn minds_what_comes(&self, lineage: Option<u64>, n: u64) -> bool {
        self.want == Want::Settled || self.want.position().is_some_and(|(after, of)| of == lineage && after > n)
    }
}

/// Who waits for a reading.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asker {
    /// A join of this node.
    Join(PendingJoin),
    /// A `room:history` of this node.
    Page(PendingPage),
    /// Another node, by the driver's name for its request.
    Peer(u64),
    /// A follower whose stream has a gap.
    Stream,
}

/// A page that somebody of this node waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingPage {
    pub(super) ask: Ask,
    pub(super) want: Want,
    /// How long an owner is looked for; `None` where there is no other node.
    pub(super) deadline: Option<Instant>,
}

impl Asker {
    /// What somebody of this node wants to see.
    pub(crate) fn want(self) -> Option<Want> {
        match self {
            Asker::Join(PendingJoin { want, .. }) | Asker::Page(PendingPage { want, .. }) => Some(want),
            Asker::Peer(_) | Asker::Stream => None,
        }
    }

    /// Until when somebody of this node waits for the answer.
    pub(crate) fn deadline(self) -> Option<Instant> {
        match self {
            Asker::Join(join) => Some(join.deadline),
            Asker::Page(page) => page.deadline,
            Asker::Peer(_) | Asker::Stream => None,
        }
    }

    /// Tells whoever waits that there is no answer.
    pub(crate) fn refuse(self, outputs: &mut Outputs) {
        match self {
            Asker::Join(join) => outputs.answer(join.ask, Answer::Joined(Err(UNREACHABLE))),
            Asker::Page(page) => outputs.answer(page.ask, Answer::History(Err(UNREACHABLE))),
            Asker::Peer(request) => outputs.respond(request, Reply::Unavailable.encode()),
            Asker::Stream => {}
        }
    }
}

/// A question to the store or to the owner that has no answer yet.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(super) room: RoomKey,
    pub(super) asker: Asker,
    /// What is being read.
    pub(super) range: Range,
    /// The room when the question was taken; `None` = the owner says.
    pub(super) facts: Option<RoomFacts>,
    pub(super) found: Found,
    pub(super) attempts: u8,
}

impl Reading {
    pub(crate) fn new(room: RoomKey, asker: Asker, range: Range, facts: Option<RoomFacts>) -> Reading {
        let range = facts.map_or(range, |facts| range.within(facts));
        Reading { room, asker, range, facts, found: Found::default(), attempts: 0 }
    }
}

/// The reads of one shard that have no result yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// By the id of their `Output::Read` or `Output::Fetch`.
    running: HashMap<u64, Reading>,
    /// What people of this node asked and nobody answered.
    unheard: Vec<(RoomKey, Asker)>,
}

impl Reads {
    pub(crate) fn start(&mut self, read: u64, reading: Reading) {
        self.running.insert(read, reading);
    }

    pub(crate) fn is_running(&self, read: u64) -> bool {
        self.running.contains_key(&read)
    }

    /// Takes the read that a reply is for; `None` if it has timed out or was restarted.
    pub(crate) fn finish(&mut self, read: u64) -> Option<Reading> {
        self.running.remove(&read)
    }

    /// Keeps a failed read for the next tick.
    pub(super) fn retry_later(&mut self, reading: &Reading) {
        self.unheard.push((reading.room.clone(), reading.asker));
    }

    /// Takes the reads that failed since the last tick.
    pub(crate) fn take_retries(&mut self) -> Vec<(RoomKey, Asker)> {
        std::mem::take(&mut self.unheard)
    }

    /// Readings of a slot that changed hands; they have to be started again.
    pub(crate) fn take_slot(&mut self, number: u16) -> Vec<(RoomKey, Asker)> {
        self.take(|reading| reading.room.slot() == number)
    }

    /// Tells people of this node who have waited long enough, be it for a reading or for an owner that inherits.
    pub(crate) fn give_up(&mut self, terms: &mut Terms, now: Instant, outputs: &mut Outputs) {
        let is_late = |asker: Asker| asker.deadline().is_some_and(|until| until <= now);
        let mut askers: Vec<Asker> =
            self.take(|reading| is_late(reading.asker)).into_iter().map(|(_, asker)| asker).collect();
        for lead in terms.leads_mut() {
            lead.early.retain(|early| match early {
                Early::Asked(_, asker) if is_late(*asker) => {
                    askers.push(*asker);
                    false
                }
                Early::Asked(..) | Early::Interest(..) | Early::Read(..) => true,
            });
        }
        for asker in askers {
            asker.refuse(outputs);
        }
    }

    /// Removes the selected reads, oldest first.
    fn take(&mut self, selected: impl Fn(&Reading) -> bool) -> Vec<(RoomKey, Asker)> {
        let mut taken: Vec<(u64, Reading)> = self.running.extract_if(|_, reading| selected(reading)).collect();
        taken.sort_unstable_by_key(|(read, _)| *read);
        taken.into_iter().map(|(_, reading)| (reading.room, reading.asker)).collect()
    }
}
