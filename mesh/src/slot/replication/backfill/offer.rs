//! Offers: a node that is neither owner nor replica of a slot reconciles the slot's frames on its disk with the owner.
//!
//! If the frames may include the last copy of a message, the node sends the owner those that it lacks, as a new replica
//! does, and then deletes the slot. If they are a prefix of the owner's log, the node keeps them while it may become
//! the replica again, and otherwise deletes them once the slot has two copies elsewhere.
//!
//! Invariant: an offer is made to one owner, and restarts when the owner changes.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{Backfill, page::Page};
use crate::{
    slot::{
        context::{Context, REACHABLE_WITHIN},
        log::Skipped,
        merge::Merge,
        terms::{BackfillStep, Terms},
    },
    wire::{
        message::Origin,
        request::{Part, TermReport},
        term::{Incarnation, Known},
    },
};

/// How long a node waits after it has left a replica set before it offers its stored frames.
const DELAY: Duration = Duration::from_secs(2);

/// The progress of offering one slot's stored frames to its owner.
#[derive(Debug)]
pub(crate) struct Offer {
    begins_at: Instant,
    /// The current step; `BackfillStep::Done` before the offer has started.
    pub(super) step: BackfillStep,
    known: Known,
    skipped: Skipped,
    origins: HashSet<Origin>,
    pub(crate) merge: Option<Merge>,
}

impl Backfill {
    /// Stops offering the slot's stored frames to its owner, because this node becomes the owner.
    pub(crate) fn cancel_offer(&mut self, number: u16) {
        self.offers.remove(&number);
    }

    /// Cancels the slot's backfill request in flight, because this node starts a new epoch.
    pub(crate) fn cancel_request(&mut self, number: u16) {
        self.requests.cancel(number);
    }

    pub(crate) fn is_offering(&self, number: u16) -> bool {
        self.offers.contains_key(&number)
    }

    #[cfg(test)]
    pub(crate) fn offers(&self) -> usize {
        self.offers.len()
    }

    /// Takes the next step in reconciling this disk's frames of a slot with its owner, if the disk has any.
    pub(crate) fn tick_offer(
        &mut self,
        number: u16,
        owner: Incarnation,
        now: Instant,
        terms: &mut Terms,
        cx: &mut Context,
    ) {
        if !cx.disk.holds(number) {
            return;
        }
        let is_prefix = terms.get(number).is_some_and(|state| cx.disk.prefix(number, state.term.id.lineage).is_some());
        if owner == cx.me()
            || cx.liveness.is_silent(owner, REACHABLE_WITHIN, now)
            || (is_prefix && may_need(number, cx))
        {
            self.offers.remove(&number);
            return;
        }
        let offer = self.offers.entry(number).or_insert_with(|| Offer {
            begins_at: now + DELAY,
            step: BackfillStep::Done,
            known: Known::default(),
            skipped: Skipped::default(),
            origins: HashSet::new(),
            merge: None,
        });
        if offer.step == BackfillStep::Done && offer.begins_at <= now {
            offer.step = BackfillStep::Starts;
        }
        if offer.step.sends_request() {
            self.requests.enqueue(number);
        }
        self.retry_merge(number, terms, cx);
    }

    /// Handles the owner's reply to whether its replica is in sync, and deletes the slot from this disk if so.
    pub(super) fn handle_replicated(&mut self, number: u16, body: Option<&Bytes>, terms: &Terms, cx: &mut Context) {
        let term = terms.term(number);
        let replicated = TermReport { term, part: Part::Owner { copied: true } };
        // The offer ends either way. If the frames are kept, the next tick starts a new one.
        if self.offers.remove(&number).is_some()
            && body.is_some_and(|body| TermReport::decode(body) == Ok(replicated))
            && !may_need(number, cx)
        {
            cx.disk.forget(number, &mut cx.outputs);
        }
    }

    /// Handles the owner's reply to an offer: its term history, or a page of its stored frames.
    pub(super) fn handle_offered(
        &mut self,
        number: u16,
        requested: &BackfillStep,
        page: Option<Page>,
        terms: &mut Terms,
        cx: &mut Context,
    ) {
        let epoch = terms.get(number).map(|state| state.term.id.lineage);
        let Some(offer) = self.offers.get_mut(&number).filter(|offer| offer.step == *requested) else { return };
        match page {
            Some(Page::Rooms(page)) => {
                let starts = page.into_starts();
                (offer.known, offer.skipped) = (starts.known(u64::MAX), starts.skipped());
                cx.disk.unmark_if_diverged(number, &offer.skipped);
                if let Some(epoch) =
                    epoch.filter(|epoch| starts.term_at(u64::MAX).is_some_and(|term| term.lineage == *epoch))
                    && cx.disk.adopt(number, epoch, &offer.known, &mut cx.outputs)
                {
                    offer.step = BackfillStep::CheckReplica;
                } else {
                    offer.step = BackfillStep::Compare(0);
                }
            }
            Some(Page::Disk(scanned)) => {
                offer.origins.extend(scanned.frames.iter().flat_map(|frame| frame.held_keys()));
                offer.step = if scanned.next == 0 { BackfillStep::Merge } else { BackfillStep::Compare(scanned.next) };
            }
            // The request is repeated at the next tick.
            None => return,
        }
        if offer.step != BackfillStep::Merge {
            return self.requests.enqueue(number);
        }
        let (known, origins) = (offer.known, std::mem::take(&mut offer.origins));
        let base = cx.scans.merge_base(number);
        let Some(into) = terms.term(number) else { return };
        offer.merge = Some(Merge::new(into, known, origins, base).including(std::mem::take(&mut offer.skipped)));
        self.continue_merge(number, terms, cx);
    }
}

/// Whether the ring assigns this node a copy of the slot, or will again after its restart.
fn may_need(number: u16, cx: &Context) -> bool {
    let me = cx.config.node;
    cx.liveness.is_draining()
        || cx.liveness.table().is_some_and(|table| table.replica_set(number)[..2].contains(&Some(me)))
}
