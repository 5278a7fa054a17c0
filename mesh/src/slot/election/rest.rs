//! Decides which slots the ticks may skip, so that idle slots cost nothing.
//!
//! A slot is *at rest* when its check would do nothing as long as the cluster stays *calm*: no change of members or
//! links, no silent or draining node, no failed store and no slot with history but without an owner.
//!
//! A slot is *waiting* when only a backfill or a planned move is outstanding. Replies drive those, so its check only
//! repeats a failed step, and runs twice a second. Thousands of slots wait after a node has failed or joined.
//!
//! Invariant: as a safeguard, a slot at rest is still checked about once a minute, and its replica acknowledges then.

use crate::{
    slot::{
        context::{Context, Due, Sweep},
        open_slots::OpenSlots,
        replication::Backfill,
        terms::{Activity, OwnerState, Role, Source, Terms},
    },
    wire::term::ReplicaSet,
};

/// Ends a tick that checked these slots, and sets their activity. Returns whether any of them is not at rest.
pub(crate) fn update_activity(
    checked: &[u16],
    terms: &mut Terms,
    slots: &OpenSlots,
    backfill: &Backfill,
    cx: &Context,
) -> bool {
    let least = terms.active_mut().end_tick();
    if least == Activity::Active {
        return true;
    }
    let mut most = least;
    for number in checked {
        let activity = activity(*number, terms, slots, backfill, cx).max(least);
        terms.active_mut().set(*number, activity);
        most = most.max(activity);
    }
    most != Activity::AtRest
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

/// Makes every test and simulation check that no change to a slot goes unnoticed.
#[cfg(test)]
pub(crate) fn assert_none_is_missed(terms: &mut Terms, slots: &OpenSlots, backfill: &Backfill, cx: &Context) {
    let all = terms.iter().map(|(number, _)| *number).chain(slots.iter().map(|(number, _)| *number));
    for number in all.collect::<Vec<_>>() {
        let recorded = terms.active_mut().get(number);
        let is_enough = recorded == Activity::Active || recorded >= activity(number, terms, slots, backfill, cx);
        assert!(is_enough, "the tick takes slot {number} for {recorded:?}: {:?}", terms.get(number));
    }
}

fn activity(number: u16, terms: &Terms, slots: &OpenSlots, backfill: &Backfill, cx: &Context) -> Activity {
    let subscriber = slots.subscriber(number);
    let Some(state) = terms.get(number) else {
        return if subscriber.is_none() { Activity::AtRest } else { Activity::Active };
    };
    let set = state.term.triple;
    if state.voted.is_some() || terms.rival(number).is_some() {
        return Activity::Active;
    }
    let follows_owner = || {
        cx.liveness.is_member(set.owner)
            && cx.liveness.reaches(set.owner)
            && subscriber.is_none_or(|subscriber| subscriber.owner() == Some(set.owner.node))
    };
    match &state.role {
        Role::Owner(owner) if slots.log(number).is_some_and(|slot_log| slot_log.tail.is_empty()) => {
            owner_activity(number, set, owner, cx)
        }
        Role::Replica(copy)
            if follows_owner() && !copy.ack_lost && copy.merge.is_none() && !backfill.is_rewriting(number) =>
        {
            if copy.is_in_sync() {
                Activity::AtRest
            } else if copy.contacted && copy.source == Source::Owner {
                Activity::Waiting
            } else {
                Activity::Active
            }
        }
        Role::Observer(kept) if follows_owner() => {
            if kept.is_some() || !cx.disk.holds(number) {
                Activity::AtRest
            } else if backfill.is_offering(number) {
                Activity::Active
            } else {
                Activity::Waiting
            }
        }
        Role::Owner(_) | Role::Replica(_) | Role::Observer(_) => Activity::Active,
    }
}

/// An owned slot rests once it has the replica set that the ring assigns, and nothing waits for a member of that set.
fn owner_activity(number: u16, set: ReplicaSet, owner: &OwnerState, cx: &Context) -> Activity {
    let is_idle = set.members().all(|member| cx.liveness.is_member(member))
        && owner.is_idle(set)
        && cx.disk.is_complete(number)
        && cx.disk.is_sorted(number);
    if !is_idle {
        return Activity::Active;
    }
    let nodes = [Some(set.owner), set.replica, set.witness].map(|member| member.map(|incarnation| incarnation.node));
    let is_placed = cx.liveness.table().is_some_and(|table| table.replica_set(number) == nodes);
    let is_replicated = set.replica.is_none() || owner.progress().is_replica_in_sync();
    if is_placed && is_replicated { Activity::AtRest } else { Activity::Waiting }
}
