//! Decides which slots the ticks may skip, so that idle slots cost nothing.
//!
//! A slot is *at rest* when its check would do nothing as long as the cluster stays *calm*: no change of members or
//! links, no silent or draining node, no failed store and no slot with history but without an owner.
//!
//! Invariant: as a safeguard, a slot at rest is still checked about once a minute, and its replica acknowledges then.

use crate::{
    slot::{
        context::{Context, Due, Sweep},
        open_slots::OpenSlots,
        replication::Backfill,
        terms::{OwnerState, Role, Terms},
    },
    wire::term::ReplicaSet,
};

/// Ends a tick that checked these slots, and deactivates those at rest. Returns whether any of them stays active.
pub(crate) fn deactivate_resting(
    checked: &[u16],
    terms: &mut Terms,
    slots: &OpenSlots,
    backfill: &Backfill,
    cx: &Context,
) -> bool {
    if !terms.active_mut().end_tick() {
        return true;
    }
    let mut any_active = false;
    for number in checked {
        if is_at_rest(*number, terms, slots, backfill, cx) {
            terms.active_mut().deactivate(*number);
        } else {
            any_active = true;
        }
    }
    any_active
}

/// Has the next tick check the sweep's share of the slots, and makes their replicas acknowledge. The acks leave in the
/// same packets as the sweep's digests.
pub(crate) fn audit(sweep: Sweep, terms: &mut Terms, cx: &mut Context) {
    for number in sweep.audited() {
        let Some(state) = terms.get(number) else { continue };
        if matches!(state.role, Role::Replica(_)) {
            cx.outputs.schedule(Due::Ack, number);
        }
        terms.active_mut().activate(number);
    }
}

/// Makes every test and simulation check that no change to a slot goes unnoticed. `active` is in ascending order.
#[cfg(test)]
pub(crate) fn assert_others_at_rest(
    active: &[u16],
    terms: &Terms,
    slots: &OpenSlots,
    backfill: &Backfill,
    cx: &Context,
) {
    let all = terms.iter().map(|(number, _)| *number).chain(slots.iter().map(|(number, _)| *number));
    for number in all.filter(|number| active.binary_search(number).is_err()) {
        let state = terms.get(number);
        assert!(is_at_rest(number, terms, slots, backfill, cx), "the tick skips slot {number}: {state:?}");
    }
}

fn is_at_rest(number: u16, terms: &Terms, slots: &OpenSlots, backfill: &Backfill, cx: &Context) -> bool {
    let subscriber = slots.subscriber(number);
    let Some(state) = terms.get(number) else { return subscriber.is_none() };
    let owner = state.term.triple.owner;
    if state.voted.is_some() || terms.rival(number).is_some() {
        return false;
    }
    let follows_owner = || {
        cx.liveness.is_member(owner)
            && cx.liveness.reaches(owner)
            && subscriber.is_none_or(|subscriber| subscriber.owner() == Some(owner.node))
    };
    match &state.role {
        Role::Owner(owner_state) => {
            is_owner_at_rest(number, state.term.triple, owner_state, cx)
                && slots.log(number).is_some_and(|slot_log| slot_log.tail.is_empty())
        }
        Role::Replica(copy) => {
            follows_owner()
                && copy.is_in_sync()
                && !copy.ack_lost
                && copy.merge.is_none()
                && !backfill.is_rewriting(number)
        }
        Role::Observer(kept) => follows_owner() && (kept.is_some() || !cx.disk.holds(number)),
    }
}

/// Whether an owned slot has the replica set that the ring assigns, and nothing waits for a member of that set.
fn is_owner_at_rest(number: u16, set: ReplicaSet, owner: &OwnerState, cx: &Context) -> bool {
    let liveness = &cx.liveness;
    let members = [Some(set.owner), set.replica, set.witness];
    let is_placed = liveness.table().map(|table| table.replica_set(number))
        == Some(members.map(|member| member.map(|incarnation| incarnation.node)));
    is_placed
        && set.members().all(|member| liveness.is_member(member))
        && owner.is_at_rest(set)
        && cx.disk.is_complete(number)
        && cx.disk.is_sorted(number)
}
