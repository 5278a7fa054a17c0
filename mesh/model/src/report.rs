//! Runs the searches and prints their results.
//!
//! A search that exceeds its time or memory budget is reported as incomplete but does not fail the run. A violated
//! invariant (printed with its trace), a goal that no search reached, or an injected bug that was not found fails the
//! run.

use std::{fmt::Debug, time::Duration};

use clap::ValueEnum;

use crate::{
    bounds::{Bounds, Changes},
    bugs::Bug,
    merge::{self, MergeRules},
    rules::Rules,
    search::{Budget, Model, SearchResult, Trace, search},
};

/// The bounds of each search. A search is exhaustive if the budget allows; the bounds complement each other.
pub(crate) const SEARCHES: [Bounds; 6] = [
    Bounds { nodes: 2, messages: 2, terms: 4, crashes: 1, forks: 1, changes: Changes::All },
    Bounds { nodes: 3, messages: 3, terms: 2, crashes: 1, forks: 1, changes: Changes::All },
    Bounds { nodes: 3, messages: 2, terms: 3, crashes: 1, forks: 1, changes: Changes::All },
    Bounds { nodes: 3, messages: 3, terms: 3, crashes: 1, forks: 0, changes: Changes::Failover },
    Bounds { nodes: 4, messages: 1, terms: 3, crashes: 1, forks: 1, changes: Changes::All },
    Bounds { nodes: 3, messages: 2, terms: 4, crashes: 1, forks: 0, changes: Changes::Failover },
];

/// The bounds within which an injected bug is searched for.
pub(crate) fn bounds_of(bug: Bug) -> Bounds {
    let usual = Bounds { nodes: 3, messages: 2, terms: 4, crashes: 1, forks: 0, changes: Changes::All };
    match bug {
        Bug::CommitBeforeFirstAck | Bug::SkippedTermCountsAsInSync | Bug::InheritanceForgotten => {
            Bounds { messages: 1, ..usual }
        }
        Bug::TailDropped => Bounds { terms: 3, ..usual },
        Bug::MergeDropsFrames => Bounds { forks: 1, ..usual },
        Bug::CommitBeforeAck
        | Bug::OldAckCounts
        | Bug::VotesTwice
        | Bug::RestartedVotes
        | Bug::TakeoverAlone
        | Bug::SyncingTakesOver
        | Bug::SyncingReplicaYields
        | Bug::YieldedReplicaAcks
        | Bug::FencedOwnerIsAcked
        | Bug::SealedOwnerContinues
        | Bug::InheritedCountsAsReplicated
        | Bug::NewOwnerWithoutLog => usual,
    }
}

/// Checks both models, or only the merge model, and prints the results. Returns `true` if all checks pass.
pub(crate) fn run(budget: Budget, only_merge: bool) -> bool {
    let good = (only_merge || run_terms(budget)) & run_merge(budget);
    let end =
        if good { "all invariants held, all goals reached, all injected bugs found" } else { "FAILED, see above" };
    println!("\nmodel: {end}");
    good
}

fn run_terms(budget: Budget) -> bool {
    println!("TERM MODEL\n");
    let rules = SEARCHES.map(|bounds| Rules { bounds, bug: None });
    check(&rules, |bug| Rules { bounds: bounds_of(bug), bug: Some(bug) }, budget)
}

fn run_merge(budget: Budget) -> bool {
    println!("\nMERGE MODEL\n");
    let rules = merge::SEARCHES.map(|bounds| MergeRules { bounds, bug: None });
    check(&rules, |bug: merge::Bug| MergeRules { bounds: merge::BUG_BOUNDS, bug: Some(bug) }, budget)
}

/// Searches the correct rules within each set of bounds, then the rules with one injected bug at a time.
fn check<W: Model, B: ValueEnum + Debug>(rules: &[W], with_bug: impl Fn(B) -> W, budget: Budget) -> bool {
    let mut goals = vec![None; W::GOALS.len()];
    let mut good = true;
    println!("Correct rules:");
    for world in rules {
        let found = search(world, budget);
        println!("  {}\n    {}", world.title(), summary(&found));
        for (known, new) in goals.iter_mut().zip(&found.goals) {
            *known = [*known, *new].into_iter().flatten().min();
        }
        if let Some((violation, trace)) = &found.violation {
            good = false;
            println!("    VIOLATED: {}\n{}", W::describe_violation(*violation), steps::<W>(trace));
        }
    }
    println!("\nGoals, with the length of the shortest trace:");
    for (goal, reached) in W::GOALS.iter().zip(goals) {
        good &= reached.is_some();
        println!("  {goal:?}: {}", reached.map_or_else(|| "NEVER".to_owned(), |depth: u32| depth.to_string()));
    }
    println!("\nRules with one injected bug:");
    for bug in B::value_variants() {
        let found = search(&with_bug(bug.clone()), budget);
        match &found.violation {
            Some((violation, trace)) => {
                let violated = W::describe_violation(*violation);
                println!("  {bug:?}: {violated} ({})\n{}", summary(&found), steps::<W>(trace));
            }
            None => {
                good = false;
                println!("  {bug:?}: NOT FOUND ({})", summary(&found));
            }
        }
    }
    good
}

fn summary<W: Model>(found: &SearchResult<W>) -> String {
    let SearchResult { states, steps, depth, took, complete, violation, .. } = found;
    let end = match (violation, complete) {
        (Some(_), _) => "",
        (None, true) => ", exhaustive",
        (None, false) => ", INCOMPLETE: budget exceeded",
    };
    format!("{states} states, {steps} steps, depth {depth}, {:.1} s{end}", took.as_secs_f64())
}

fn steps<W: Model>(trace: &Trace<W>) -> String {
    let lines = trace.iter().enumerate();
    let lines = lines.map(|(n, (action, state))| format!("    {:>2}. {}", n + 1, W::describe_step(*action, state)));
    lines.collect::<Vec<_>>().join("\n")
}

/// A budget of `millions` million states and `seconds` seconds.
pub(crate) fn budget(millions: usize, seconds: u64) -> Budget {
    Budget { states: millions * 1_000_000, time: Duration::from_secs(seconds) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::{Goal, Violation};

    /// Bounds small enough for a debug build.
    fn small(nodes: u8, terms: u8, forks: u8) -> Bounds {
        Bounds { nodes, messages: 1, terms, crashes: 1, forks, changes: Changes::All }
    }

    fn assert_invariants_hold<W: Model>(world: &W) {
        let found = search(world, budget(2, 60));
        let counterexample = found.violation.as_ref().map(|(_, trace)| steps::<W>(trace));
        assert_eq!(counterexample, None, "{}", world.title());
        assert!(found.complete && found.states > 1_000, "{}: {}", world.title(), summary(&found));
    }

    #[test]
    fn every_invariant_holds_within_small_bounds() {
        for bounds in [small(2, 3, 1), small(3, 2, 1), small(4, 2, 1)] {
            assert_invariants_hold(&Rules { bounds, bug: None });
        }
    }

    #[test]
    fn every_merge_invariant_holds_within_small_bounds() {
        let bounds = merge::Bounds { nodes: 3, messages: 1, epochs: 3, crashes: 1 };
        assert_invariants_hold(&MergeRules { bounds, bug: None });
        let found = search(&MergeRules { bounds, bug: Some(merge::Bug::HistoryDeliveredAsNew) }, budget(1, 60));
        assert!(found.violation.is_some_and(|(_, trace)| steps::<MergeRules>(&trace).lines().count() < 12));
    }

    #[test]
    fn shallow_bugs_are_found_with_a_readable_trace() {
        let early = [
            (Bug::CommitBeforeAck, Violation::Unreplicated),
            (Bug::VotesTwice, Violation::TwoBranches),
            (Bug::RestartedVotes, Violation::TwoBranches),
            (Bug::TakeoverAlone, Violation::TwoBranches),
            (Bug::FencedOwnerIsAcked, Violation::Unreplicated),
            (Bug::SealedOwnerContinues, Violation::NotInherited),
            (Bug::NewOwnerWithoutLog, Violation::NotInherited),
        ];
        for (bug, expected) in early {
            let found = search(&Rules { bounds: bounds_of(bug), bug: Some(bug) }, budget(1, 60));
            let (violation, trace) = found.violation.unwrap();
            assert_eq!(violation, expected, "{bug:?}\n{}", steps::<Rules>(&trace));
            assert!((2..=6).contains(&trace.len()), "{bug:?}\n{}", steps::<Rules>(&trace));
            assert!(steps::<Rules>(&trace).lines().all(|line| line.len() > 15), "{}", steps::<Rules>(&trace));
        }
    }

    #[test]
    fn a_takeover_and_a_handoff_can_be_reached() {
        let found = search(&Rules { bounds: small(3, 2, 0), bug: None }, budget(2, 60));
        for (goal, reached) in Goal::ALL.iter().zip(found.goals) {
            let expected =
                !matches!(goal, Goal::WitnessTakeover | Goal::HandoffSurvived | Goal::NewEpoch | Goal::Merge);
            assert_eq!(reached.is_some(), expected, "{goal:?}");
        }
    }

    #[test]
    fn a_search_over_budget_is_reported_as_incomplete() {
        let found =
            search(&Rules { bounds: SEARCHES[5], bug: None }, Budget { states: 5_000, time: Duration::from_secs(60) });
        assert!(!found.complete && found.states < 6_000);
        assert!(summary(&found).ends_with("INCOMPLETE: budget exceeded"), "{}", summary(&found));
    }
}
