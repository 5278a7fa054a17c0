//! Decides whether the open tabs can show that an application works on several processes.

use crate::worker::memberships::{Memberships, Occupancy};

const TOO_FEW: &str = "That shows nothing yet: fewer than two tabs are connected to the same namespace.";
const ONE_PROCESS: &str = "That shows nothing yet: the tabs that share a room are all on one process. Leave them open, \
                           and join that room from one more tab.";

/// What the person who runs `starling check` must change about the open browser tabs for a valid test, if anything.
/// `must_spread` is false if all members of a room share one process in production too.
pub(super) fn obstacle(memberships: &Memberships, must_spread: bool) -> Option<&'static str> {
    let is_shared = |occupancy: &Occupancy| occupancy.members() > 1;
    let mut shared = Vec::from_iter(memberships.rooms().map(|(_, occupancy)| occupancy).filter(is_shared));
    if shared.is_empty() {
        shared.extend(memberships.namespaces().filter(is_shared));
    }
    if !must_spread {
        return (memberships.sockets() < 2).then_some(TOO_FEW);
    }
    if shared.is_empty() { Some(TOO_FEW) } else { (!shared.iter().any(|it| it.is_spread())).then_some(ONE_PROCESS) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_room_or_else_a_namespace_needs_members_on_two_processes() {
        for (sockets, must_spread, expected) in [
            (&[(1, "chat"), (2, "chat")][..], true, None),
            (&[(1, "ann"), (2, "bob")], true, None),
            (&[(1, "chat"), (1, "chat"), (2, "")], true, Some(ONE_PROCESS)),
            (&[(1, ""), (1, "")], true, Some(ONE_PROCESS)),
            (&[(1, "chat")], true, Some(TOO_FEW)),
            (&[(1, "chat"), (1, "chat")], false, None),
            (&[(1, "chat")], false, Some(TOO_FEW)),
        ] {
            assert_eq!(obstacle(&Memberships::of(sockets.iter().copied()), must_spread), expected, "{sockets:?}");
        }
    }
}
