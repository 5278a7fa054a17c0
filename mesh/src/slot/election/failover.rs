//! Failover: ten times a second, checks the active slots for a failed owner, replica or vote, and reacts according to
//! this node's role.
//!
//! Invariant: an epoch ends only when two votes can no longer be obtained.

use std::time::{Duration, Instant};

use super::moves::REPLICA_SILENT;
use crate::{
    slot::{
        context::{Context, Due, ticks_in},
        log::resend_delay,
        open_slots::OpenSlots,
        replication::{Backfill, Owner, accept_store_loss},
        terms::{ACK_TICKS, BackfillStep, Role, Source, Terms, Transition},
    },
    wire::term::{Incarnation, ReplicaSet},
};

/// The replica starts a failover when the owner has been silent for this long, like Raft's election timeout.
const OWNER_SILENT: Duration = Duration::from_secs(1);
/// How long a node waits for a vote before it starts a new epoch.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// A replica that cannot complete its copy or get a vote starts a new epoch when the owner has been silent for this
/// long. This is shorter than `Limits::patience`, so waiting requests do not time out first.
const OWNER_LOST: Duration = Duration::from_secs(4);

/// Checks a slot that this node owns: resends unanswered messages, and decides on a new epoch if no quorum is left.
pub(crate) fn check_owner(
    number: u16,
    terms: &mut Terms,
    slots: &mut OpenSlots,
    now: Instant,
    cx: &mut Context,
) -> Transition {
    let other = terms.rival(number).map(|rival| rival.triple.owner);
    let Some(state) = terms.get_mut(number) else { return Transition::Stay };
    let (term, voted) = (state.term, state.voted);
    let Some(owner_state) = state.as_owner_mut() else { return Transition::Stay };
    if let Some(merge) = owner_state.merge_mut() {
        return if merge.retry(number, cx) { Transition::ContinueMerge } else { Transition::AbortMerge };
    }
    // Do not resend while the lane to the replica is full: the unacknowledged frames may still be queued in it.
    let has_room = term.triple.replica.is_some_and(|replica| cx.pace.has_room(replica.node, number));
    let progress = owner_state.progress_mut();
    let largest = slots.log(number).and_then(|log| log.tail.iter().map(|entry| entry.frame.payload.len()).max());
    let resends = has_room && progress.is_resend_due(ticks_in(resend_delay(largest.unwrap_or(0))));
    let confirmed = progress.confirmed(term.triple);
    let unconfirmed_since = progress.await_replica(term.triple, now);

    // If two nodes opened the slot at once, each with the other as its replica, no ack will come, so wait less.
    let in_other_epoch = term.triple.replica.is_some_and(|replica| owner_state.is_in_other_epoch(replica, now));
    let timeout = if other == term.triple.replica || in_other_epoch { REPLICA_SILENT } else { VOTE_TIMEOUT };
    // A replica that has not acked in time while a competing epoch exists must be in that epoch.
    let is_elsewhere = (other.is_some() || in_other_epoch)
        && unconfirmed_since.is_some_and(|since| cx.liveness.has_waited(since, timeout, now));
    // The owner recruits no member before the merge ends, but cannot commit the merged frames without a replica.
    let blocks_merge = other.is_some_and(|other| !cx.liveness.is_gone(other))
        && term.triple.replica.is_some_and(|replica| cx.liveness.is_silent(replica, VOTE_TIMEOUT, now));
    if is_elsewhere || blocks_merge {
        // The witness's vote is enough to replace the replica.
        let can_vote = |witness: &Incarnation| {
            let has_left = other == Some(*witness) || owner_state.is_in_other_epoch(*witness, now);
            // A witness that has not confirmed an elected term may only be stalled. The vote has its own timeout.
            (confirmed.witness.is_some() || term.parent != term.id) && !has_left && !cx.liveness.is_gone(*witness)
        };
        let Some(witness) = term.triple.witness.filter(can_vote) else { return Transition::NewEpoch };
        if voted.is_none() {
            let swapped = ReplicaSet { replica: Some(witness), witness: term.triple.replica, ..term.triple };
            return terms.propose(number, swapped, now, cx);
        }
    }
    if let Some(mut owner) = Owner::of(number, terms, slots, cx) {
        if confirmed != term.triple {
            owner.send_term_start();
        }
        if resends {
            owner.resend_tail();
        }
    }
    if term.triple.replica.is_none() {
        accept_store_loss(number, slots, cx);
    }
    if let Some((_, since)) = voted {
        let no_voter_left =
            term.triple.members().all(|incarnation| incarnation == cx.me() || cx.liveness.is_gone(incarnation));
        if no_voter_left || cx.liveness.has_waited(since, VOTE_TIMEOUT, now) {
            return Transition::NewEpoch;
        }
        terms.request_votes(number, cx);
        return Transition::Stay;
    }
    terms.negotiate_merge(number, cx);
    // Check whether any other member is left to vote.
    let silent =
        |incarnation: Incarnation| incarnation == cx.me() || cx.liveness.is_silent(incarnation, VOTE_TIMEOUT, now);
    if term.triple.quorum() > 1 && term.triple.members().all(silent) {
        return Transition::NewEpoch;
    }
    Transition::Reconfigure
}

/// Checks a slot that this node replicates: continues the backfill while the owner is alive, and starts the failover
/// when it is not.
pub(crate) fn check_replica(
    number: u16,
    terms: &mut Terms,
    backfill: &mut Backfill,
    now: Instant,
    cx: &mut Context,
) -> Transition {
    let Some(state) = terms.get_mut(number) else { return Transition::Stay };
    let Role::Replica(copy) = &mut state.role else { return Transition::Stay };
    let (term, voted, complete) = (state.term, state.voted, copy.complete);
    let from_witness = copy.source == Source::Witness && copy.step != BackfillStep::Done;
    if std::mem::take(&mut copy.ack_lost) || cx.timers.every(ACK_TICKS.into(), number) {
        cx.outputs.schedule(Due::Ack, number);
    }
    if !copy.is_in_sync() {
        backfill.continue_backfill(number, terms, cx);
    }
    let ReplicaSet { owner, witness, .. } = term.triple;
    if !cx.liveness.is_silent(owner, OWNER_SILENT, now) {
        // Keep backfilling from the witness while it responds, unless this disk is being reconciled: frames that only
        // this disk has must go to the owner first.
        let witness_serves = from_witness
            && !backfill.is_rewriting(number)
            && witness.is_some_and(|witness| !cx.liveness.is_silent(witness, OWNER_SILENT, now));
        if !witness_serves {
            backfill.switch_source(number, Source::Owner, terms);
        }
        backfill.limit_rewrite_buffer(number, terms);
        backfill.retry_merge(number, terms, cx);
        if voted.is_some() {
            terms.request_votes(number, cx);
        }
        return Transition::Stay;
    }
    let may_complete = complete || recover_from_witness(number, terms, backfill, now, cx);
    let cannot_take_over = !may_complete || witness.is_none_or(|witness| cx.liveness.is_gone(witness));
    let owner_lost = cx.liveness.is_silent(owner, OWNER_LOST, now);
    let vote_timed_out = voted.is_some_and(|(_, since)| cx.liveness.has_waited(since, VOTE_TIMEOUT, now));
    if (cannot_take_over && owner_lost) || vote_timed_out {
        return Transition::NewEpoch;
    }
    if voted.is_some() {
        terms.request_votes(number, cx);
        return Transition::Stay;
    }
    if complete {
        let others = cx.liveness.candidates(number, now);
        // The old owner comes last. If it has only stalled, its vote may be needed to replace the new replica.
        let stalled = Some(owner).filter(|owner| !cx.liveness.is_gone(*owner));
        let others = || others.iter().copied().filter(|incarnation| *incarnation != owner).chain(stalled);
        // Prefer the witness as the new replica: its vote proves that it is alive.
        let replica = witness.filter(|witness| !cx.liveness.is_gone(*witness)).or_else(|| others().next());
        let spare = others().find(|incarnation| Some(*incarnation) != replica);
        return terms.propose(number, ReplicaSet { owner: cx.me(), replica, witness: spare }, now, cx);
    }
    Transition::Stay
}

/// For an incomplete replica whose owner is silent: turns to the witness, which may hold a copy as the previous
/// replica. Returns whether that can still succeed.
fn recover_from_witness(
    number: u16,
    terms: &mut Terms,
    backfill: &mut Backfill,
    now: Instant,
    cx: &mut Context,
) -> bool {
    let Some(state) = terms.get(number) else { return false };
    let Role::Replica(copy) = &state.role else { return false };
    let (ReplicaSet { owner, witness, .. }, contacted, source) = (state.term.triple, copy.contacted, copy.source);
    let lacks = copy.step != BackfillStep::Done;
    let Some(witness) = witness.filter(|witness| !cx.liveness.is_silent(*witness, VOTE_TIMEOUT, now)) else {
        return false;
    };
    if !contacted {
        // Nothing was or will be committed in this term, so the witness can take over with its copy.
        let others = cx.liveness.candidates(number, now);
        let spare = others.into_iter().find(|incarnation| *incarnation != owner && *incarnation != witness);
        // A term with a witness needs a second vote, so this node enters no term yet.
        let _ = terms.propose(number, ReplicaSet { owner: witness, replica: Some(cx.me()), witness: spare }, now, cx);
    } else if lacks && source == Source::Owner {
        backfill.switch_source(number, Source::Witness, terms);
    }
    !contacted || (lacks && source != Source::Unavailable)
}
