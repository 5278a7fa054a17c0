//! The source side of a backfill: an owner, or a witness that was the replica, serves pages of a slot.
//!
//! Invariant: no page holds an uncommitted frame.

use bytes::Bytes;

use super::{
    Backfill,
    page::{PageRequest, RoomsPage, encode_disk},
};
use crate::{
    slot::{
        context::{Context, ScanPurpose},
        log::{Scanned, SlotLog},
        open_slots::OpenSlots,
        terms::{BackfillStep, OwnerState, Terms},
    },
    wire::term::TermId,
};

/// The reply of a node that cannot serve the page.
pub(super) const REFUSED: [u8; 1] = [0];

/// Serves another node's request for a backfill page.
pub(crate) fn serve_page(
    request: u64,
    slot: u16,
    body: &[u8],
    backfill: &mut Backfill,
    slots: &OpenSlots,
    terms: &mut Terms,
    cx: &mut Context,
) {
    let Some(PageRequest { step, fence, since }) = PageRequest::decode(body) else { return refuse(request, cx) };
    if terms.as_owner(slot).is_some_and(OwnerState::is_recovering) {
        // The first page lists the publishes that the slot has, and the owner is still reading them from its disk.
        return refuse(request, cx);
    }
    if step != BackfillStep::Starts
        && !cx.disk.is_complete(slot)
        && let Some(owner_state) = terms.as_owner_mut(slot)
        && owner_state.progress_mut().refuse_backfill()
    {
        // This owner lost frames and has already refused the replica once. The replica then tried the witness, which
        // had no copy, so this disk is the best one left.
        accept_store_loss(slot, slots, cx);
    }
    let Some(slot_log) = source_log(slot, fence, backfill, slots, terms, cx) else { return refuse(request, cx) };
    let body = match step {
        BackfillStep::Rooms(after) => RoomsPage::of(slot_log, &after, since).encode(),
        BackfillStep::Starts => RoomsPage::starts_of(slot_log).encode(),
        BackfillStep::Disk(after) => {
            cx.scans.start(slot, after, ScanPurpose::Peer(request, slot), &mut cx.outputs);
            return;
        }
        BackfillStep::CheckReplica | BackfillStep::Compare(_) | BackfillStep::Merge | BackfillStep::Done => {
            return refuse(request, cx);
        }
    };
    cx.outputs.respond(request, body);
}

/// Replies to a request for a page of the store with the result of its scan.
pub(crate) fn serve_scanned(request: u64, slot: u16, scanned: Option<Scanned>, cx: &mut Context) {
    // The scan itself may have found that the store lost frames.
    let Some(scanned) = scanned.filter(|_| cx.disk.is_complete(slot)) else { return refuse(request, cx) };
    cx.stats.progress.advance();
    cx.outputs.respond(request, encode_disk(&scanned));
}

/// Marks the frames that remain on disk as the slot's whole log, after the store has lost some. Does nothing unless
/// this node owns the slot.
pub(crate) fn accept_store_loss(slot: u16, slots: &OpenSlots, cx: &mut Context) {
    if let Some(slot_log) = slots.log(slot) {
        cx.disk.mark(slot, slot_log.term.lineage, None, &mut cx.outputs);
    }
}

/// The log from which this node can serve a backfill up to the offset `fence`: its own as the owner, or its copy as the
/// previous replica. The requester knows that those frames are committed, so a previous replica commits them here
/// first.
fn source_log<'a>(
    slot: u16,
    (fence, frame_term): (u64, TermId),
    backfill: &mut Backfill,
    slots: &'a OpenSlots,
    terms: &'a mut Terms,
    cx: &mut Context,
) -> Option<&'a SlotLog> {
    cx.disk.complete_log(slot)?;
    slots.log(slot).or_else(|| {
        let term_state = terms.get_mut(slot)?;
        term_state
            .contiguous_copy()
            .filter(|slot_log| slot_log.last_offset >= fence && slot_log.starts.term_at(fence) == Some(frame_term))?;
        term_state.commit_copy(slot, fence, backfill, cx.timers.now()?, cx.timers.now_ms(), cx);
        term_state.contiguous_copy()
    })
}

fn refuse(request: u64, cx: &mut Context) {
    cx.outputs.respond(request, Bytes::from_static(&REFUSED));
}
