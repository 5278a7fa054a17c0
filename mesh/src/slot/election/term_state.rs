//! One node's part in the terms of one slot (`docs/explanation/one-slot.md`): the newest term it knows, its vote, its role.
//!
//! Invariants (each has a mistake planted in `mesh/model`):
//! - a life votes once in a term; asking is voting; the second vote makes the term, and the voter enters it at once;
//! - a node never goes back to a lower number of a lineage, and is deaf to what is said in one;
//! - only a whole copy takes over; whole stays, from one term to the very next, the old owner and a whole old replica;
//! - who hands over neither stamps nor shows any more.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{
    slot::{log::Book, partition::Merge, pubsub::Queue, read::Early},
    wire::{
        message::Frame,
        triple::{Life, Term, TermId, Triple},
    },
};

/// How long it is believed of a node that it is in another lineage. By then whoever leads that was reached, or is gone.
const APART: Duration = Duration::from_secs(3);

/// A slot is handed over between two frames. One that has no such moment at so many looks stops stamping until it has.
const BUSY_LOOKS: u32 = 10;

/// Ticks between two resends to a replica that acknowledges nothing. One that applies backpressure must not be flooded.
const RESEND_TICKS: u32 = 10;

/// This node's term, vote and role in one slot.
#[derive(Debug)]
pub(crate) struct Seat {
    pub(crate) term: Term,
    /// The next term that it voted for in this one, and when.
    pub(crate) voted: Option<(Term, Instant)>,
    pub(crate) role: Role,
}

/// What a node does in a term.
#[derive(Debug)]
pub(crate) enum Role {
    /// It is the owner; its book stands in `Slot::Owner`.
    Leads(Lead),
    /// It is the replica.
    Copies(Copy),
    /// It votes, or only knows who leads. The witness that was the replica before keeps its copy until the new one is whole.
    Watches(Option<Book>),
}

/// What the owner keeps track of.
#[derive(Debug, Default)]
pub(crate) struct Lead {
    /// What the replica acked in this term; `None` before it has met this owner.
    pub(crate) acked: Option<u64>,
    /// The replica is in sync: it has the whole log, and its store has confirmed the backfill.
    pub(crate) copied: bool,
    pub(crate) witness_met: bool,
    /// The replica took this owner for dead and let the witness take over: it will not answer in this term any more.
    pub(crate) deserted: bool,
    /// Who holds a seat in another lineage, and when it said so: it keeps nothing for this one.
    pub(crate) apart: Option<(Life, Instant)>,
    /// Frames up to here may have been shown before the term, or in a lineage that brought them.
    pub(crate) base: u64,
    /// Since when the replica has not answered to the term.
    pub(crate) unmet_since: Option<Instant>,
    /// What was acked at the last look: no progress since means that something was lost.
    pub(crate) looked: Option<u64>,
    /// Consecutive ticks at which frames were waiting and none was acknowledged.
    pub(crate) stalled_ticks: u32,
    /// The lane to the replica may have dropped frames.
    pub(crate) frames_lost: bool,
    /// The replica was sent the tail up to here.
    pub(crate) sent: u64,
    /// Looks in a row at which the slot was to be handed over, and had frames that were not shown yet.
    pub(crate) busy_looks: u32,
    /// It took the slot over, and does not follow the ring before this time: while views differ, the slot would go back and forth.
    pub(crate) stays_until: Option<Instant>,
    /// It refused a backfill request of this term's replica because its store had lost frames.
    pub(crate) refused_replica: bool,
    /// Publishes of this node that came while the slot is being handed over.
    pub(crate) held: Queue,
    /// What was asked before all was shown that may have been shown before.
    pub(crate) early: Vec<Early>,
    /// What is on this node's disk is being looked through: nobody may bring the same a second time.
    pub(crate) recalls: bool,
    /// Frames of other lineages that memory has, to be brought into this one when that is done.
    pub(crate) finds: Vec<Arc<Frame>>,
    /// Where a lineage needs a quorum: those who could go on with the one before, of which it has no two votes.
    pub(crate) unasked: Option<Triple>,
    /// The lineage ends: its frames go to the owner of another one first.
    pub(crate) merge: Option<Merge>,
    /// The first name of what is brought over; 0 = nothing was yet.
    pub(crate) merge_base: u64,
}

/// A replica's copy.
#[derive(Debug)]
pub(crate) struct Copy {
    /// `None` until the owner was met, or what was held did not agree with it.
    pub(crate) book: Option<Book>,
    /// It heard the owner of this term.
    pub(crate) met: bool,
    /// The owner said that frames up to here may have been shown.
    pub(crate) base: u64,
    pub(crate) hole: Hole,
    /// The copy was begun behind this frame; what is before it comes by pages.
    pub(crate) fence: u64,
    /// Every frame that was shown in this lineage is here.
    pub(crate) whole: bool,
    /// Whether the store has made the copy durable.
    pub(crate) durability: Durability,
    /// Who is asked for pages.
    pub(crate) source: Source,
    /// The lane to the owner may have dropped the last acknowledgement.
    pub(crate) ack_lost: bool,
    /// The witness knows that this copy is in sync.
    pub(crate) told: bool,
    /// What the owner's disk has, as lineages and numbers: looked through for what only this node's has.
    pub(crate) places: HashSet<(u64, u64)>,
    /// What only this node's disk has is on its way to the owner.
    pub(crate) brings: Option<Box<Merge>>,
}

/// Whether a replica's store has confirmed all that the replica had when its backfill ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// No confirmation was requested, or the last one failed.
    Unknown,
    /// The confirmation with this id is pending.
    Requested(u64),
    /// The store has confirmed it.
    Confirmed,
}

/// Where a replica has its pages from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The owner.
    Owner,
    /// The owner is silent or cannot read its store; the witness may have been the replica before.
    Witness,
    /// The witness has nothing, either.
    Nobody,
}

/// How far the background copy of what was before is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hole {
    /// Nothing is copied; the owner is asked what it has of which lineage.
    Starts,
    /// Nothing is copied; the owner is asked whether its replica is in sync, so that this disk can forget the slot.
    Replicated,
    /// The rooms behind this key are missing, and all that is on disk.
    Rooms(Bytes),
    /// This node's disk has a past, and the owner's is looked through from there on for what it lacks of that.
    Compared(u64),
    /// The owner is brought what only this node's disk has. Nothing is asked for.
    Brought,
    /// What is on disk is missing from there on.
    Disk(u64),
    /// Nothing is missing.
    Closed,
}

impl Seat {
    pub(crate) fn new(term: Term, role: Role) -> Seat {
        Seat { term, voted: None, role }
    }

    /// It stamps, or would if it did not give way.
    pub(crate) fn lead(&self) -> Option<&Lead> {
        match &self.role {
            Role::Leads(lead) => Some(lead),
            Role::Copies(_) | Role::Watches(_) => None,
        }
    }

    pub(crate) fn lead_mut(&mut self) -> Option<&mut Lead> {
        match &mut self.role {
            Role::Leads(lead) => Some(lead),
            Role::Copies(_) | Role::Watches(_) => None,
        }
    }

    pub(crate) fn copy_mut(&mut self) -> Option<&mut Copy> {
        match &mut self.role {
            Role::Copies(copy) => Some(copy),
            Role::Leads(_) | Role::Watches(_) => None,
        }
    }

    /// What it holds of frames that another owner stamped, if nothing is missing before the end of it.
    pub(crate) fn kept(&self) -> Option<&Book> {
        match &self.role {
            Role::Copies(copy) => copy.book.as_ref().filter(|_| copy.hole == Hole::Closed),
            Role::Watches(kept) => kept.as_ref(),
            Role::Leads(_) => None,
        }
    }

    /// The same, holes or not.
    pub(crate) fn held_mut(&mut self) -> Option<&mut Book> {
        match &mut self.role {
            Role::Copies(copy) => copy.book.as_mut(),
            Role::Watches(kept) => kept.as_mut(),
            Role::Leads(_) => None,
        }
    }

    /// It never met its owner and said so to the witness, by asking it to take over: it is deaf to that owner from then on.
    pub(crate) fn let_take_over(&self, me: Life) -> bool {
        matches!(self.role, Role::Copies(_)) && self.voted.is_some_and(|(next, _)| next.triple.owner != me)
    }

    /// It asked for a term with another owner: it neither stamps nor shows.
    pub(super) fn is_handing_over(&self) -> bool {
        self.lead().is_some() && self.voted.is_some_and(|(next, _)| next.triple.owner != self.term.triple.owner)
    }

    /// Since when.
    pub(super) fn handed_over_since(&self) -> Option<Instant> {
        self.voted.filter(|_| self.is_handing_over()).map(|(_, since)| since)
    }

    /// It takes no publishes for now.
    pub(crate) fn is_closed(&self) -> bool {
        self.gives_way() || self.lead().is_some_and(|lead| lead.busy_looks >= BUSY_LOOKS)
    }

    /// It neither stamps nor shows for now: another owner will.
    pub(crate) fn gives_way(&self) -> bool {
        self.is_handing_over() || self.lead().is_some_and(|lead| lead.merge.is_some() || lead.recalls)
    }

    /// Nobody else has to hold a frame before it is shown.
    pub(crate) fn is_alone(&self) -> bool {
        self.term.triple.replica.is_none() && !self.lacks_quorum()
    }

    /// Two of those who could go on with the lineage before are not in this one, and have to be before it takes anything: whoever
    /// is here does not go back.
    pub(crate) fn lacks_quorum(&self) -> bool {
        let Some(old) = self.lead().and_then(|lead| lead.unasked) else { return false };
        let here = |old: &Life| self.term.triple.members().any(|life| life.node == old.node);
        self.term.triple.replica.is_none() || old.members().filter(here).count() < old.quorum()
    }
}

impl Lead {
    /// Whether that node said lately that it is in another lineage.
    pub(super) fn is_apart(&self, life: Life, now: Instant) -> bool {
        self.apart.is_some_and(|(apart, since)| apart == life && since + APART > now)
    }

    /// Advances by one tick, and returns whether to send the unacknowledged frames again.
    pub(super) fn is_resend_due(&mut self) -> bool {
        let waits = self.sent > self.acked.unwrap_or(0);
        let stands = std::mem::replace(&mut self.looked, self.acked) == self.acked;
        // A replica ignores frames until it has met the owner.
        let lost = std::mem::take(&mut self.frames_lost) || self.acked.is_none();
        self.stalled_ticks = if waits && stands { self.stalled_ticks.wrapping_add(1) } else { 0 };
        waits && (lost || self.stalled_ticks % RESEND_TICKS == 1)
    }

    /// The same owner in its next term: nobody has answered to that yet.
    pub(crate) fn renewed(self) -> Lead {
        let (acked, copied, witness_met, deserted) = (None, false, false, false);
        Lead {
            acked,
            copied,
            witness_met,
            deserted,
            unmet_since: None,
            looked: None,
            sent: 0,
            busy_looks: 0,
            refused_replica: false,
            ..self
        }
    }
}

impl Copy {
    /// A copy of `book`, if it was one, until the owner is met.
    pub(crate) fn new(book: Option<Book>, whole: bool, (hole, fence): (Hole, u64)) -> Copy {
        let (durability, source, places) = (Durability::Unknown, Source::Owner, HashSet::new());
        let (met, ack_lost, told) = (false, false, false);
        Copy { book, met, base: 0, hole, fence, whole, durability, source, ack_lost, told, places, brings: None }
    }

    /// Whether the copy has the whole log and the store has confirmed it. A copy that is only `whole` can take over, but the
    /// cluster does not give up another copy for it.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.whole && self.hole == Hole::Closed && self.durability == Durability::Confirmed
    }

    /// Starts the backfill again from its first page.
    pub(crate) fn restart(&mut self) {
        (self.hole, self.brings, self.durability) = (Hole::Rooms(Bytes::new()), None, Durability::Unknown);
    }

    /// Looks again whether it could take over.
    pub(crate) fn look(&mut self) {
        let here = self.book.as_ref().is_some_and(|book| book.n >= self.base);
        self.whole |= self.met && here && self.hole == Hole::Closed;
    }
}

impl Term {
    /// The first term of a lineage: nobody was asked.
    pub(crate) fn first(id: TermId, triple: Triple) -> Term {
        Term { id, parent: id, triple }
    }

    /// Which of two lineages of one slot stays: the one that more nodes hold; of equals the one with more changes behind it,
    /// then the lower number. Every node judges alike.
    pub(crate) fn outranks(&self, other: &Term) -> bool {
        let rank = |term: &Term| (term.triple.members().count(), term.id.number, std::cmp::Reverse(term.id.lineage));
        rank(self) > rank(other)
    }
}
