//! Decides whether a rebalance needs another round. It performs no I/O.
//!
//! A load balancer that ignores load sends most disconnected clients back to the overloaded nodes. Each further round
//! sheds the excess that remains.
//!
//! Invariants:
//! - The mean never falls below that of the first round, so clients that do not reconnect cause no further disconnects.
//! - All rounds together disconnect at most [`BUDGET`] times the connections, and end early if they have no effect.

use super::plan::Plan;

/// The most disconnects per connection. To fill an empty node behind a random balancer takes about one.
const BUDGET: u64 = 2;
/// Further rounds continue until no node exceeds this percentage of the mean. It is below the band of the first round,
/// because the new nodes lack the sum of what all others have in excess.
const GOAL_PERCENT: u64 = 105;
/// This many disconnects without an effect are unlikely to be chance.
const FUTILE_MAX: u64 = 30;
const NONE_CLOSED: &str = "no further connection could be closed";
const CLIENTS_RETURN: &str = "clients return to the same nodes: check the load balancer's affinity and targets";

/// What follows a round.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Round(Plan),
    Balanced,
    GiveUp(&'static str),
}

/// The progress of a rebalance across its rounds.
#[derive(Debug)]
pub(super) struct Rounds {
    mean: u64,
    /// The rebalance ends when no node has more connections than this.
    goal: u64,
    budget: u64,
    /// The lowest excess so far, and the disconnects since it was reached.
    best: u64,
    futile: u64,
}

impl Rounds {
    /// Begins with the `first` plan, which was made for these connection counts.
    pub(super) fn new(first: &Plan, counts: &[u64]) -> Rounds {
        let (mean, budget) = (first.mean, BUDGET * counts.iter().sum::<u64>());
        Rounds { mean, goal: first.target, budget, best: excess(counts, mean), futile: 0 }
    }

    /// Plans the next round, after one that `disconnected` clients and left these connection counts.
    pub(super) fn next(&mut self, disconnected: u64, counts: &[u64]) -> Next {
        let risen = counts.iter().sum::<u64>() / counts.len().max(1) as u64;
        if risen > self.mean {
            (self.goal, self.mean) = (self.goal * risen / self.mean.max(1), risen);
        }
        if counts.iter().all(|count| *count <= self.goal) {
            return Next::Balanced;
        }
        let mean = self.mean;
        self.goal = self.goal.min((mean * GOAL_PERCENT / 100).max(mean + 1));
        self.budget = self.budget.saturating_sub(disconnected);
        self.futile += disconnected;
        // A random balancer sends at least one in `nodes` clients to a node that lacks some. A quarter of that counts.
        let (left, nodes) = (excess(counts, mean), counts.len() as u64);
        if left < self.best && (self.best - left) * 4 * nodes >= self.futile {
            (self.best, self.futile) = (left, 0);
        }
        let limits: Vec<u64> = counts.iter().map(|count| if *count > self.goal { count - mean } else { 0 }).collect();
        if disconnected == 0 {
            Next::GiveUp(NONE_CLOSED)
        } else if self.futile >= FUTILE_MAX.max(6 * nodes) {
            Next::GiveUp(CLIENTS_RETURN)
        } else if limits.iter().sum::<u64>() > self.budget {
            Next::GiveUp("another round would exceed two disconnects per connection")
        } else {
            Next::Round(Plan { mean, target: mean, limits })
        }
    }
}

/// Checks that a single round of disconnects had an effect. It fails if no client was disconnected, or too few
/// reconnected to the nodes that disconnected none.
pub(super) fn judge(round: &Plan, disconnected: u64, before: &[u64], after: &[u64]) -> Result<(), &'static str> {
    let others = round.limits.iter().zip(before.iter().zip(after)).filter(|(limit, _)| **limit == 0);
    let gained: u64 = others.map(|(_, (before, after))| after.saturating_sub(*before)).sum();
    match disconnected {
        0 => Err(NONE_CLOSED),
        _ if gained * 4 * (after.len() as u64) < disconnected => Err(CLIENTS_RETURN),
        _ => Ok(()),
    }
}

fn excess(counts: &[u64], mean: u64) -> u64 {
    counts.iter().map(|count| count.saturating_sub(mean)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rebalances `counts`; the nth disconnected client reconnects to the node `balancer(n)`. Returns the disconnects.
    fn simulate(counts: &mut [u64], balancer: impl Fn(u64) -> Option<u64>) -> (u64, Next) {
        let mean = counts.iter().sum::<u64>() / counts.len() as u64;
        let limits = counts.iter().map(|count| count.saturating_sub(mean)).collect();
        let first = Plan { mean, target: mean * 11 / 10, limits };
        let (mut rounds, mut total) = (Rounds::new(&first, counts), 0);
        let mut next = Next::Round(first);
        while let Next::Round(Plan { limits, .. }) = &next {
            counts.iter_mut().zip(limits).for_each(|(count, limit)| *count -= limit);
            let disconnected: u64 = limits.iter().sum();
            (total..total + disconnected).filter_map(&balancer).for_each(|n| counts[usize::try_from(n).unwrap()] += 1);
            total += disconnected;
            next = rounds.next(disconnected, counts);
        }
        (total, next)
    }

    #[test]
    fn a_random_balancer_ends_near_the_mean_at_every_size() {
        for each in [20, 200, 2_000, 200_000] {
            let mut counts = [each, each, each, 0, 0];
            let random = |n: u64| Some(xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()) % 5);
            let (disconnects, end) = simulate(&mut counts, random);
            assert_eq!(end, Next::Balanced, "{counts:?}");
            assert!(counts.iter().all(|count| *count <= each * 66 / 100), "{counts:?}");
            assert!(disconnects <= each * 4, "{disconnects} of {}", each * 3);
        }
    }

    #[test]
    fn new_clients_do_not_prolong_the_rebalance_of_an_even_cluster() {
        let first = Plan { mean: 667, target: 733, limits: vec![333, 333, 0] };
        assert_eq!(Rounds::new(&first, &[1_000, 1_000, 0]).next(666, &[800, 800, 800]), Next::Balanced);
    }

    #[test]
    fn a_single_round_fails_if_hardly_a_client_reaches_another_node() {
        let round = Plan { mean: 40, target: 0, limits: vec![30, 0, 0] };
        let after = |disconnected, counts: [u64; 3]| judge(&round, disconnected, &[60, 60, 0], &counts);
        assert_eq!(after(30, [48, 66, 6]), Ok(()));
        assert_eq!(after(30, [59, 60, 1]), Err(CLIENTS_RETURN));
        assert_eq!(after(0, [60, 60, 0]), Err(NONE_CLOSED));
    }

    #[test]
    fn clients_that_return_to_their_node_or_not_at_all_end_the_rebalance() {
        assert!(matches!(simulate(&mut [1_000, 0], |_| Some(0)), (500, Next::GiveUp(_))));
        assert_eq!(simulate(&mut [1_000, 0], |_| None), (500, Next::Balanced));
    }
}
