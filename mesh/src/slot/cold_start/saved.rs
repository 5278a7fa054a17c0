//! The slot state that a cluster node saves at a graceful shutdown, and its encoding.
//!
//! ```text
//! 0 u64 | version u8 | len u16, `Stopped` | the rest only with a slot log:
//! saved at, Unix ms u64 | committed offset u64 | len u32, rooms page | (len u32, uncommitted frame)*
//! ```
//!
//! The leading zero sets it apart from a [`Resume`], which begins with an epoch id.
//!
//! Invariant: decoding never panics. Unreadable bytes prove nothing, so the slot starts a new epoch.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    slot::{
        context::Context,
        log::{ID_WINDOW, Limits, Resume, SlotLog, put_frame},
        replication::{RoomsPage, take_frame},
        terms::{Role, TermState},
    },
    wire::{
        notice::Stopped,
        term::{Incarnation, ReplicaSet, Term, TermId},
    },
};

/// The prefix of every saved slot: the leading zero and the version.
const HEAD: [u8; 9] = [0, 0, 0, 0, 0, 0, 0, 0, 1];

/// The state of one slot at a graceful shutdown.
#[derive(Clone, Debug)]
pub(crate) struct Saved {
    pub(crate) stopped: Stopped,
    /// The encoded slot log; empty if the node had no complete one. Only the node that opens the slot decodes it.
    slot_log: Bytes,
}

impl Saved {
    /// The state of a node that holds no log of the slot.
    fn without_log(stopped: Stopped) -> Saved {
        Saved { stopped, slot_log: Bytes::new() }
    }

    /// The state with a slot log. Uncommitted frames are saved up to offset `upto`, because another owner may have
    /// committed them.
    pub(crate) fn new(stopped: Stopped, slot_log: &SlotLog, upto: u64, now_ms: u64) -> Saved {
        let page = RoomsPage::summary(slot_log).encode();
        let mut out = BytesMut::new();
        out.put_u64(now_ms);
        out.put_u64(slot_log.committed);
        out.put_u32(u32::try_from(page.len()).unwrap_or(u32::MAX));
        out.put_slice(&page);
        let tail = slot_log.tail.iter().map(|entry| &entry.frame);
        tail.take_while(|frame| frame.n <= upto).for_each(|frame| put_frame(&mut out, frame));
        Saved { stopped, slot_log: out.freeze() }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let stopped = self.stopped.encode();
        let len = u16::try_from(stopped.len()).unwrap_or(u16::MAX).to_be_bytes();
        [&HEAD[..], &len, &stopped, &self.slot_log].concat().into()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Option<Saved> {
        let mut rest = bytes.strip_prefix(&HEAD)?;
        let len = usize::from(rest.try_get_u16().ok()?);
        let (stopped, slot_log) = rest.split_at_checked(len)?;
        Some(Saved { stopped: Stopped::decode(stopped).ok()?, slot_log: bytes.slice_ref(slot_log) })
    }

    /// The saved slot log, if there is a readable one.
    pub(crate) fn slot_log(&self, limits: &Limits, now: Instant, now_ms: u64) -> Option<SlotLog> {
        let Parts { saved_ms, committed, mut page, tail: mut bytes } = self.parts()?;
        if Duration::from_millis(now_ms.saturating_sub(saved_ms)) > ID_WINDOW {
            page.forget_ids();
        }
        let mut slot_log = SlotLog::new(self.stopped.term.id, committed, TermId::default());
        page.merge_into(&mut slot_log, committed, limits, now);
        while bytes.has_remaining() {
            let frame = Arc::unwrap_or_clone(take_frame(&mut bytes).ok()?);
            slot_log.append_replicated(frame, Bytes::new(), TermId::default()).then_some(())?;
        }
        Some(slot_log)
    }

    /// The saved log in the format of a standalone node, which cannot hold uncommitted frames.
    pub(crate) fn to_resume(&self) -> Option<Resume> {
        let Parts { committed, page, .. } = self.parts().filter(|parts| parts.tail.is_empty())?;
        Some(page.into_resume(self.stopped.term.id.lineage, committed))
    }

    fn parts(&self) -> Option<Parts> {
        let mut bytes = self.slot_log.clone();
        let (saved_ms, committed) = (bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?);
        let len = usize::try_from(bytes.try_get_u32().ok()?).ok().filter(|len| *len <= bytes.len())?;
        let page = RoomsPage::decode_whole(bytes.split_to(len))?;
        Some(Parts { saved_ms, committed, page, tail: bytes })
    }
}

/// The fields of a saved slot log.
struct Parts {
    saved_ms: u64,
    committed: u64,
    page: RoomsPage,
    tail: Bytes,
}

/// Reads the saved state of a slot, and checks it against the frames on disk.
pub(super) fn decode_saved(number: u16, bytes: &Bytes, cx: &Context) -> Option<Saved> {
    let Some(saved) = Saved::decode(bytes) else {
        // The bytes may be a standalone node's saved state, which is valid only if the disk's marker names its epoch.
        // Version 0.1 also saved this format in a cluster, where it does not prove continuity, but wrote no marker.
        let resume =
            Resume::decode(bytes.clone()).filter(|resume| cx.disk.complete_log(number) == Some(resume.lineage))?;
        let slot_log = SlotLog::resume(resume, cx.config.started_ms);
        let term = Term::first(slot_log.term, ReplicaSet::alone(cx.me()));
        let stopped = Stopped {
            generation: cx.config.generation,
            term,
            highest: term.id.number,
            deserted: false,
            resumable: true,
        };
        return Some(Saved::new(stopped, &slot_log, 0, cx.config.started_ms));
    };
    // The saved log describes the frames on disk, and is useless without them.
    let intact = cx.disk.complete_log(number) == Some(saved.stopped.term.id.lineage);
    let is_own =
        saved.stopped.term.triple.has(Incarnation { node: cx.config.node, generation: saved.stopped.generation });
    let resumable = saved.stopped.resumable && intact && is_own;
    let mut saved = if intact { saved } else { Saved::without_log(saved.stopped) };
    saved.stopped.resumable = resumable;
    Some(saved)
}

/// Builds the state to save for one slot at shutdown. `owned` is the slot's log if this node is the owner.
pub(super) fn save_term_state(term_state: &TermState, owned: Option<&SlotLog>, now_ms: u64, me: Incarnation) -> Saved {
    let stopped = Stopped {
        generation: me.generation,
        term: term_state.term,
        highest: term_state.voted.map_or(term_state.term, |(next, _)| next).id.number,
        deserted: term_state.proposed_witness(me),
        resumable: false,
    };
    match (term_state.as_owner(), owned, term_state.contiguous_copy()) {
        (Some(owner_state), Some(slot_log), _) if !owner_state.is_recovering() => {
            let resumable = !owner_state.is_merging() && owner_state.missing_quorum().is_none();
            Saved::new(Stopped { resumable, ..stopped }, slot_log, owner_state.base(), now_ms)
        }
        (None, _, Some(slot_log)) => {
            let resumable = matches!(&term_state.role, Role::Replica(copy) if copy.complete) && !stopped.deserted;
            Saved::new(Stopped { resumable, ..stopped }, slot_log, slot_log.last_offset, now_ms)
        }
        _ => Saved::without_log(stopped),
    }
}

impl Resume {
    /// Decodes a slot's saved state for a standalone node. It accepts state saved by a standalone node, or by a cluster
    /// node that owned the slot without a replica.
    pub fn from_saved(bytes: &Bytes) -> Option<Resume> {
        let Some(saved) = Saved::decode(bytes) else { return Resume::decode(bytes.clone()) };
        let was_alone = saved.stopped.resumable && saved.stopped.term.triple.replica.is_none();
        saved.to_resume().filter(|_| was_alone)
    }
}
