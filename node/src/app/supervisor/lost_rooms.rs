//! Decides whether the clients have returned to their rooms after a deploy.
//!
//! Invariants:
//! - Memberships are compared per socket, because clients can return to another node.
//! - Only the counts decide. Room names merely go into the message, because they can change with each connection.

use std::time::Duration;

use mesh::room::RoomKey;
use tokio::{sync::mpsc, time::timeout};

use crate::{
    shard::context::Context,
    worker::{batch::WorkerMessage, memberships::Memberships, rooms::unescape},
};

/// The time limit for a shard to count its room memberships, so that a slow shard does not delay a deploy.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// After a deploy, the total of room memberships may be this many standard deviations below the expected total without
/// a warning. Users are in different numbers of rooms, so the total varies by chance.
const DEVIATIONS: f64 = 3.0;
const NAMES_MAX: usize = 3;
const NAME_CHARS: usize = 100;

/// Counts the room memberships of this node's sockets. `None` if a shard does not reply in time.
pub(super) async fn count(node: &Context) -> Option<Memberships> {
    let (to, mut parts) = mpsc::unbounded_channel();
    node.send_to_shards(|| WorkerMessage::CountMemberships(to.clone()));
    let mut all = Memberships::default();
    for _ in &node.shards {
        all.merge(timeout(COUNT_TIMEOUT, parts.recv()).await.ok()??);
    }
    Some(all)
}

/// The room memberships that clients had before a deploy and have not regained after it.
pub(super) struct Loss<'a> {
    before: &'a Memberships,
    after: &'a Memberships,
    /// The number of sockets after the deploy as a fraction of those before it, at most 1.
    share: f64,
    missing: f64,
}

impl<'a> Loss<'a> {
    /// Compares the room memberships before and after a deploy. Returns `None` if less than the `tolerated` fraction is
    /// missing, or if chance explains the loss.
    ///
    /// The expected total shrinks with the number of sockets, but never grows. `left` is the number of clients that
    /// disconnected by themselves, and whose place other users may have taken.
    pub(super) fn between(
        before: &'a Memberships,
        after: &'a Memberships,
        tolerated: f64,
        left: u64,
    ) -> Option<Loss<'a>> {
        let (all, returned) = (before.sockets().max(1) as f64, after.sockets().min(before.sockets()) as f64);
        let share = returned / all;
        let expected = before.total() as f64 * share;
        // Estimate how much the total varies by chance. The reconnected sockets count as a sample of the earlier ones,
        // drawn without replacement. Each user who left may have been replaced by another, which adds the variance of
        // two sockets.
        let draws = returned * (all - returned) / (all - 1.0).max(1.0) + 2.0 * returned.min(left as f64);
        let deviation = (before.variance() * draws).sqrt();
        let missing = expected - after.total() as f64;
        let is_evident = missing > 0.5 && missing >= tolerated * expected && missing > DEVIATIONS * deviation;
        is_evident.then_some(Loss { before, after, share, missing })
    }

    /// Names the rooms that have lost the most members, as a phrase to insert into a warning.
    pub(super) fn rooms(&self) -> String {
        let lost = |room, members: u64| members as f64 * self.share - self.after.members(room) as f64;
        let mut shrunk = Vec::from_iter(self.before.rooms().map(|(room, it)| (lost(room, it.members()), room)));
        shrunk.retain(|(lost, _)| *lost > 0.0);
        shrunk.sort_unstable_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(b.1)));
        let (mut names, mut unexplained) = (Vec::new(), self.missing);
        for (lost, room) in shrunk.into_iter().take(NAMES_MAX) {
            if unexplained > 0.5 {
                names.push(quoted(room));
                unexplained -= lost;
            }
        }
        match (names.len(), unexplained > 0.5) {
            (0, _) => "their rooms".to_owned(),
            (_, true) => format!("their rooms, such as {}", names.join(", ")),
            (1, false) => format!("the room {}", names[0]),
            (_, false) => format!("the rooms {}", names.join(", ")),
        }
    }
}

fn quoted(room: &RoomKey) -> String {
    let quote = |text: &str| format!("{:?}", text.chars().take(NAME_CHARS).collect::<String>());
    let name = quote(unescape(room.room()));
    if room.namespace() == "/" { name } else { format!("{name} in {}", quote(room.namespace())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test input: each entry is a number of sockets, and the rooms that each of those sockets is in.
    type Sockets = &'static [(usize, &'static str)];

    fn loss(before: Sockets, after: Sockets, tolerated: f64, left: u64) -> Option<String> {
        let [before, after] = [before, after]
            .map(|all| Memberships::of(all.iter().flat_map(|(count, rooms)| std::iter::repeat_n((1, *rooms), *count))));
        Loss::between(&before, &after, tolerated, left).map(|loss| loss.rooms())
    }

    #[test]
    fn a_tenth_fewer_rooms_per_socket_is_a_loss() {
        let table: [(Sockets, Sockets, Option<&str>); 11] = [
            (&[(12, "chat alerts")], &[(12, "chat")], Some(r#"the room "alerts""#)),
            (&[(90, "chat alerts")], &[(30, "chat")], Some(r#"the room "alerts""#)),
            (&[(90, "chat alerts")], &[(30, "chat alerts")], None),
            (&[(90, "chat alerts")], &[], None),
            (&[(2, "chat")], &[(2, "chat"), (5, "")], None),
            (&[(1, "a b c d e"), (2, "")], &[(2, "")], None),
            (&[(100, "a")], &[(91, "a"), (9, "")], None),
            (&[(100, "a")], &[(90, "a"), (10, "")], Some(r#"the room "a""#)),
            (&[(2, "old")], &[(2, "new")], None),
            (&[(2, "tab:ID")], &[(2, "ID starling:user:x")], Some("their rooms")),
            (&[(2, "a b c \u{1b}")], &[(2, "")], Some(r#"their rooms, such as "\u{1b}", "a", "b""#)),
        ];
        for (before, after, expected) in table {
            assert_eq!(loss(before, after, 0.1, 0).as_deref(), expected, "{before:?} {after:?}");
        }
    }

    #[test]
    fn fewer_rooms_are_no_loss_if_a_change_of_users_explains_them() {
        let (before, after) = (&[(24, "a b c d"), (16, "a")], &[(18, "a b c d"), (22, "a")]);
        assert!(loss(before, after, 0.1, 0).is_some());
        assert!(loss(before, after, 0.1, 40).is_none());
        assert!(loss(before, &[(40, "a")], 0.1, 40).is_some());
    }

    #[test]
    fn without_tolerance_one_missing_membership_is_a_loss_and_renamed_rooms_are_not_listed() {
        let found = loss(&[(99, "a"), (1, "x")], &[(97, "a"), (2, ""), (1, "y")], 0.0, 0);
        assert_eq!(found.as_deref(), Some(r#"the room "a""#));
    }
}
