//! Decides whether a new version admits the users of the old one, from its replies to those that return.
//!
//! Invariant: this only counts. No credentials are sent for it.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::workers::{POLL_INTERVAL, Workers};
use crate::worker::link::Link;

/// Fewer users are no evidence, because a token may simply have expired.
const USERS_MIN: u64 = 3;
/// So many refusals without an admission decide at once.
const REFUSALS_ENOUGH: u64 = 10;
/// A stock client reconnects within 1.5 s.
const RETURN_TIME: Duration = Duration::from_secs(4);

/// The sockets that an execution has admitted and refused.
#[derive(Clone, Copy, Default)]
pub(super) struct Decisions {
    admitted: u64,
    refused: u64,
}

impl Decisions {
    pub(super) fn of(workers: &Workers<'_>) -> Decisions {
        Decisions::at(&workers.links())
    }

    fn at(links: &[Arc<Link>]) -> Decisions {
        links.iter().map(|link| link.admissions().counts()).fold(Decisions::default(), |sum, counts| Decisions {
            admitted: sum.admitted + counts.0,
            refused: sum.refused + counts.1,
        })
    }

    /// Whether nine in ten clients were refused, and enough to be evidence.
    fn are_refusals(self) -> bool {
        self.refused >= USERS_MIN && self.refused >= 9 * self.admitted
    }
}

/// Whether these workers have admitted clients, and have refused none recently.
pub(super) fn admits_all(links: &[Arc<Link>]) -> bool {
    Decisions::at(links).admitted > 0 && !is_refusing(links)
}

fn is_refusing(links: &[Arc<Link>]) -> bool {
    links.iter().any(|link| link.admissions().is_refusing(Instant::now().into_std()))
}

/// Describes the refusals of new workers, if they have refused nearly all their clients.
pub(super) fn refusals(links: &[Arc<Link>]) -> Option<String> {
    let decisions = Decisions::at(links);
    let Decisions { admitted, refused } = decisions;
    decisions.are_refusals().then(|| format!("the new version has refused {refused} of {} clients", admitted + refused))
}

/// The users that are expected at a new execution.
#[derive(Clone, Copy)]
pub(super) struct Readmission {
    users: u64,
    /// What the new execution has decided about other clients.
    before: Decisions,
    /// Whether clients are being refused in any case, so that refusals decide nothing until the users have had time.
    has_strangers: bool,
}

impl Readmission {
    /// `None` if `old` has too few users.
    pub(super) fn expect(old: &Workers<'_>, before: Decisions) -> Option<Readmission> {
        let links = old.links();
        // A client that was refused can keep its connection.
        let users = links.iter().map(|link| link.connections() as u64).sum::<u64>().min(Decisions::of(old).admitted);
        let has_strangers = is_refusing(&links);
        (users >= USERS_MIN).then_some(Readmission { users, before, has_strangers })
    }

    /// Watches `new` while the users leave the old execution within `window`.
    pub(super) async fn check(self, new: &Workers<'_>, window: Duration) -> Result<(), String> {
        let deadline = Instant::now() + window + RETURN_TIME;
        loop {
            let now = Decisions::of(new);
            let admitted = now.admitted.saturating_sub(self.before.admitted);
            let refused = now.refused.saturating_sub(self.before.refused);
            match self.admits(Decisions { admitted, refused }, Instant::now() >= deadline) {
                None => sleep(POLL_INTERVAL).await,
                Some(true) => return Ok(()),
                Some(false) => {
                    let all = admitted + refused;
                    return Err(format!(
                        "the new process refused {refused} of {all} returning clients (--force accepts that)"
                    ));
                }
            }
        }
    }

    /// `None` until it is evident.
    fn admits(self, Decisions { admitted, refused }: Decisions, is_final: bool) -> Option<bool> {
        if admitted * 10 > self.users || (admitted >= USERS_MIN && admitted > refused) {
            return Some(true);
        }
        if is_final {
            return Some(!Decisions { admitted, refused }.are_refusals());
        }
        (!self.has_strangers && refused >= 9 * admitted + REFUSALS_ENOUGH.min(self.users)).then_some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_that_refuses_nearly_all_users_fails() {
        for (users, has_strangers, admitted, refused, early, last) in [
            (1_000, false, 0, 10, Some(false), false),
            (1_000, false, 3, 1, Some(true), true),
            (1_000, false, 20, 30, None, true),
            (100, false, 5, 95, Some(false), false),
            (4, false, 0, 4, Some(false), false),
            (30, false, 0, 2, None, true),
            (30, true, 0, 500, None, false),
            (30, true, 4, 500, Some(true), true),
        ] {
            let readmission = Readmission { users, before: Decisions::default(), has_strangers };
            let verdicts = [false, true].map(|is_final| readmission.admits(Decisions { admitted, refused }, is_final));
            assert_eq!(verdicts, [early, Some(last)], "{admitted} and {refused} of {users}");
        }
    }
}
