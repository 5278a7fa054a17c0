//! Reads a slot's stored frames from its owner, page by page: for a backup, before a restore, and before an edit.
//!
//! Invariants:
//! - A first page comes from a sorted slot, and fixes the last offset of the scan.
//! - A later page reports `gap` if frames may have moved beyond that offset, or the epoch has changed.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes};

use super::{
    Slots,
    api::Answer,
    context::ScanPurpose,
    log::{Found, History, HistoryReply, Position, RETRY_SOON, RequestId, RoomState, Scanned},
};
use crate::{
    SLOTS,
    wire::{message::Frame, request::Request},
};

/// The first bytes of a `Request::Copy` body that requests a scan for a backup. Backfill uses the same request type,
/// but its bodies never start with these bytes.
const PREFIX: [u8; 21] = [u8::MAX; 21];

/// A request for one page of a slot.
#[derive(Clone, Copy, Debug)]
pub struct Scan {
    after: u64,
    /// The epoch and the head of the first page.
    first: Option<(u64, u64)>,
    content: Content,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    Frames,
    Headers,
    OneFrame,
}

impl Scan {
    /// The frames after an offset. `first` has the epoch and the head of the scan's first page, unless this is it.
    pub fn page(after: u64, first: Option<Position>, with_payloads: bool) -> Scan {
        let content = if with_payloads { Content::Frames } else { Content::Headers };
        Scan { after, first: first.map(|first| (first.lineage, first.n)), content }
    }

    /// The frame at one offset.
    pub fn message(offset: u64) -> Scan {
        Scan { after: offset.saturating_sub(1), first: None, content: Content::OneFrame }
    }

    pub(super) fn from_request(body: &[u8]) -> Option<Scan> {
        let mut rest = body.strip_prefix(&PREFIX)?;
        let content =
            *[Content::Frames, Content::Headers, Content::OneFrame].get(usize::from(rest.try_get_u8().ok()?))?;
        let mut word = || rest.try_get_u64().ok();
        Some(Scan { after: word()?, first: word().zip(word()), content })
    }

    /// Layout: `PREFIX | content u8 | after u64`, and for a later page `epoch u64 | head u64`.
    fn to_request(self, slot: u16) -> Bytes {
        let mut out = PREFIX.to_vec();
        out.put_u8(self.content as u8);
        out.put_u64(self.after);
        self.first.into_iter().flat_map(<[u64; 2]>::from).for_each(|word| out.put_u64(word));
        Request::Copy { slot, after: &out }.encode()
    }

    fn select(self, Scanned { mut frames, next }: Scanned, head: u64) -> Found {
        let upto = if self.content == Content::OneFrame { self.after.saturating_add(1) } else { head };
        frames.retain(|frame| frame.n <= upto);
        if self.content == Content::Headers {
            frames.iter_mut().for_each(|frame| Arc::<Frame>::make_mut(frame).payload.clear());
        }
        Found { frames, more: next != 0 && next < upto }
    }
}

/// The receiver of a page.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scanner {
    Local(RequestId),
    /// Another node, with the driver's id for its request.
    Peer(u64),
}

/// The pages that one shard waits for, by the id of the request to the store or the owner.
#[derive(Debug, Default)]
pub(super) struct Scanning {
    from_store: HashMap<u64, (Scanner, Scan, Position)>,
    from_owner: HashMap<u64, RequestId>,
}

impl Slots {
    /// The slots of this shard that may have history on any node; `None` until the peers have reported theirs.
    pub fn slots_in_use(&self) -> Option<BTreeSet<u16>> {
        let liveness = &self.cx.liveness;
        let with_term = self.terms.iter().map(|(number, _)| *number);
        let stored = (0..SLOTS).filter(|number| self.cx.disk.holds(*number));
        let is_known = liveness.table().is_none() || liveness.is_settled();
        is_known.then(|| with_term.chain(stored).chain(self.cold_start.dormant().slots()).collect())
    }

    /// Reads a page of a slot. The reply is `Answer::History`, with the frames of all the slot's rooms. While the slot
    /// changes its owner or awaits a sort, it is `Refusal::Overloaded`.
    pub fn handle_scan(&mut self, slot: u16, scan: Scan, request_id: RequestId) {
        self.open(slot);
        match self.slots.reachable_owner(slot, &self.cx) {
            Some(owner) => {
                self.scanning.from_owner.insert(self.cx.outputs.fetch(owner, scan.to_request(slot)), request_id);
            }
            None => self.serve_scan(slot, scan, Scanner::Local(request_id)),
        }
    }

    pub(super) fn serve_scan(&mut self, slot: u16, scan: Scan, scanner: Scanner) {
        self.open(slot);
        let awaits_sort = scan.first.is_none() && !self.cx.disk.is_sorted(slot);
        if awaits_sort && scan.content != Content::OneFrame {
            self.sort_soon(slot);
        }
        let Some(head) = self.readable_head(slot).filter(|_| !awaits_sort) else {
            return self.send_page(scanner, HistoryReply::Unavailable);
        };
        let id = self.cx.scans.start(slot, scan.after, ScanPurpose::Page(slot), &mut self.cx.outputs);
        let first = scan.first.map_or(head, |(epoch, n)| Position { lineage: epoch, n });
        self.scanning.from_store.insert(id, (scanner, scan, first));
    }

    pub(super) fn handle_page_scanned(&mut self, slot: u16, id: u64, scanned: Option<Scanned>) {
        let Some((scanner, scan, Position { lineage: epoch, n })) = self.scanning.from_store.remove(&id) else {
            return;
        };
        let reply = scanned.zip(self.readable_head(slot)).map_or(HistoryReply::Unavailable, |(scanned, head)| {
            let is_moved = head.lineage != epoch || self.cx.disk.has_copy_after(slot, n);
            HistoryReply::Found(
                RoomState { epoch, head: n, last: n, is_moved, is_inherited: false },
                scan.select(scanned, n),
            )
        });
        self.send_page(scanner, reply);
    }

    /// Handles the owner's reply. Returns `false` if `id` belongs to no scan.
    pub(super) fn handle_page_fetched(&mut self, id: u64, body: Option<&Bytes>) -> bool {
        let Some(request_id) = self.scanning.from_owner.remove(&id) else { return false };
        let reply = body.and_then(|body| HistoryReply::decode(body.clone()).ok());
        self.send_page(Scanner::Local(request_id), reply.unwrap_or(HistoryReply::Unavailable));
        true
    }

    /// The slot's epoch and commit offset, if this node owns it and no other has more of it.
    fn readable_head(&mut self, slot: u16) -> Option<Position> {
        let is_changing = self.owner(slot).is_some_and(|owner| owner.must_defer() || owner.state.is_suspended());
        let has_lost = !self.cx.disk.is_complete(slot) && self.terms.has_replica_in_sync(slot, &self.cx);
        let log = self.slots.log(slot).filter(|_| !is_changing && !has_lost && self.terms.rival(slot).is_none())?;
        Some(Position { lineage: log.term.lineage, n: log.head() })
    }

    fn send_page(&mut self, scanner: Scanner, reply: HistoryReply) {
        let request_id = match scanner {
            Scanner::Peer(request) => return self.cx.outputs.respond(request, reply.encode()),
            Scanner::Local(request_id) => request_id,
        };
        let page = match reply {
            HistoryReply::Found(RoomState { epoch, head, is_moved, .. }, Found { frames, more }) => Ok(History {
                lineage: epoch,
                head,
                frames,
                recovered: None,
                complete: !more,
                gap: is_moved,
                members: None,
            }),
            HistoryReply::Unavailable => Err(RETRY_SOON),
        };
        self.cx.outputs.send_reply(request_id, Answer::History(page));
    }
}
