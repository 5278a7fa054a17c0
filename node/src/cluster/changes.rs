//! Derives membership events from two successive views of the cluster.
//!
//! Invariant: a member is identified by node and generation, so a restarted node always counts as joined.

use mesh::{Member, MemberState, View};

use crate::metrics::MemberEvent;

/// Returns the membership events between two views. A suspicion that was cleared between the views yields no event.
pub(crate) fn changes(before: &View, after: &View) -> impl Iterator<Item = MemberEvent> {
    let known: Vec<&Member> = before.members.iter().chain(&before.outside).collect();
    after.members.iter().chain(&after.outside).filter_map(move |member| {
        let same = |other: &&&Member| (other.node, other.generation) == (member.node, member.generation);
        change(known.iter().find(same).map(|other| other.state), member.state)
    })
}

fn change(before: Option<MemberState>, after: MemberState) -> Option<MemberEvent> {
    use MemberState::{Alive, Down, Draining, Suspect};
    match (before, after) {
        (Some(before), after) if before == after => None,
        // The member was already down when this node first learned of it.
        (None, Down) => None,
        (Some(Suspect), Alive) => Some(MemberEvent::Cleared),
        (None | Some(Down | Draining), Alive | Suspect) => Some(MemberEvent::Joined),
        (_, Alive) => None,
        (_, Suspect) => Some(MemberEvent::Suspected),
        (_, Draining) => Some(MemberEvent::Draining),
        (_, Down) => Some(MemberEvent::Down),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesh::{NodeId, Table};

    use super::*;

    fn view(members: &[(u16, u64, MemberState)]) -> View {
        let member = |(node, generation, state): &(u16, u64, MemberState)| Member {
            node: NodeId(*node),
            name: format!("gw-{node}"),
            generation: *generation,
            addr: ([127, 0, 0, 1], 1).into(),
            state: *state,
            left: false,
        };
        let members = members.iter().map(member).collect();
        View { version: 1, members, outside: Vec::new(), table: Arc::new(Table::build(&[])) }
    }

    #[test]
    fn the_events_of_one_incarnation_are_reported_in_order() {
        let states =
            [MemberState::Alive, MemberState::Suspect, MemberState::Alive, MemberState::Draining, MemberState::Down];
        let mut before = view(&[]);
        let mut events = Vec::new();
        for state in states {
            let after = view(&[(1, 7, state)]);
            events.extend(changes(&before, &after));
            before = after;
        }
        let expected = [
            MemberEvent::Joined,
            MemberEvent::Suspected,
            MemberEvent::Cleared,
            MemberEvent::Draining,
            MemberEvent::Down,
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn a_restarted_node_joins_and_an_unknown_down_node_is_ignored() {
        let before = view(&[(1, 7, MemberState::Alive)]);
        let after = view(&[(1, 8, MemberState::Alive), (2, 1, MemberState::Down)]);
        assert_eq!(changes(&before, &after).collect::<Vec<_>>(), [MemberEvent::Joined]);
        assert_eq!(changes(&after, &after).count(), 0);
    }
}
