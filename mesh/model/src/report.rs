//! Runs the searches and prints their results.
//!
//! A search that exceeds its time or memory budget is reported as incomplete but does not fail the run. A violated
//! invariant (printed with its trace), a goal that no search reached, or an injected bug that was not found fails the
//! run.

use std::{fmt::Debug, time::Duration};

use crate::{
    flaw::Flaw,
    heal::{self, Heal},
    rules::{Bounds, Changes, Rules},
    search::{Budget, Found, Trace, World, search},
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
pub(crate) fn bounds_of(flaw: Flaw) -> Bounds {
    let usual = Bounds { nodes: 3, messages: 2, terms: 4, crashes: 1, forks: 0, changes: Changes::All };
    match flaw {
        Flaw::ShownBeforeMet | Flaw::SkippedCountsAsWhole | Flaw::InheritanceForgotten => {
            Bounds { messages: 1, ..usual }
        }
        Flaw::TailDropped => Bounds { terms: 3, ..usual },
        Flaw::HealForgets => Bounds { forks: 1, ..usual },
        Flaw::ReleasedBeforeAck
        | Flaw::OldAckCounts
        | Flaw::VotesTwice
        | Flaw::RestartedVotes
        | Flaw::TakeoverAlone
        | Flaw::SyncingTakesOver
        | Flaw::MetLetsTakeOver
        | Flaw::LetGoesOn
        | Flaw::FencedIsAcked
        | Flaw::SealedGoesOn
        | Flaw::ShownUncopied
        | Flaw::NewOwnerWithoutLog => usual,
    }
}

/// Checks both models, or only the merge model, and prints the results. Returns `true` if all checks pass.
pub(crate) fn run(budget: Budget, only_heal: bool) -> bool {
    let good = (only_heal || run_terms(budget)) & run_heal(budget);
    let end =
        if good { "all invariants held, all goals reached, all injected bugs found" } else { "FAILED, see above" };
    println!("\nmodel: {end}");
    good
}

fn run_terms(budget: Budget) -> bool {
    println!("TERM MODEL\n");
    let rules = SEARCHES.map(|bounds| Rules { bounds, flaw: None });
    judge(&rules, &Flaw::ALL.map(|flaw| (flaw, Rules { bounds: bounds_of(flaw), flaw: Some(flaw) })), budget)
}

fn run_heal(budget: Budget) -> bool {
    println!("\nMERGE MODEL\n");
    let rules = heal::SEARCHES.map(|bounds| Heal { bounds, flaw: None });
    let flawed = |flaw| (flaw, Heal { bounds: heal::FLAWED, flaw: Some(flaw) });
    judge(&rules, &heal::Flaw::ALL.map(flawed), budget)
}

/// Searches the correct rules within each set of bounds, then the rules with one injected bug at a time.
fn judge<W: World>(rules: &[W], flawed: &[(impl Debug, W)], budget: Budget) -> bool {
    let mut goals = vec![None; W::GOALS.len()];
    let mut good = true;
    println!("Correct rules:");
    for world in rules {
        let found = search(world, budget);
        println!("  {}\n    {}", world.title(), figures(&found));
        for (known, new) in goals.iter_mut().zip(&found.goals) {
            *known = [*known, *new].into_iter().flatten().min();
        }
        if let Some((broken, trace)) = &found.broken {
            good = false;
            println!("    VIOLATED: {}\n{}", W::sentence(*broken), steps::<W>(trace));
        }
    }
    println!("\nGoals, with the length of the shortest trace:");
    for (goal, reached) in W::GOALS.iter().zip(goals) {
        good &= reached.is_some();
        println!("  {goal:?}: {}", reached.map_or_else(|| "NEVER".to_owned(), |depth: u32| depth.to_string()));
    }
    println!("\nRules with one injected bug:");
    for (flaw, world) in flawed {
        let found = search(world, budget);
        match &found.broken {
            Some((broken, trace)) => {
                println!("  {flaw:?}: {} ({})\n{}", W::sentence(*broken), figures(&found), steps::<W>(trace));
            }
            None => {
                good = false;
                println!("  {flaw:?}: NOT FOUND ({})", figures(&found));
            }
        }
    }
    good
}

fn figures<W: World>(found: &Found<W>) -> String {
    let Found { states, steps, depth, took, complete, broken, .. } = found;
    let end = match (broken, complete) {
        (Some(_), _) => "",
        (None, true) => ", exhaustive",
        (None, false) => ", INCOMPLETE: budget exceeded",
    };
    format!("{states} states, {steps} steps, depth {depth}, {:.1} s{end}", took.as_secs_f64())
}

fn steps<W: World>(trace: &Trace<W>) -> String {
    let lines = trace.iter().enumerate();
    let lines = lines.map(|(n, (action, state))| format!("    {:>2}. {}", n + 1, W::told(*action, state)));
    lines.collect::<Vec<_>>().join("\n")
}

/// A budget of `millions` million states and `seconds` seconds.
pub(crate) fn budget(millions: usize, seconds: u64) -> Budget {
    Budget { states: millions * 1_000_000, time: Duration::from_secs(seconds) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::{Broken, Goal};

    /// Bounds small enough for a debug build.
    fn small(nodes: u8, terms: u8, forks: u8) -> Bounds {
        Bounds { nodes, messages: 1, terms, crashes: 1, forks, changes: Changes::All }
    }

    fn all_holds<W: World>(world: &W) {
        let found = search(world, budget(2, 60));
        let way = found.broken.as_ref().map(|(_, trace)| steps::<W>(trace));
        assert_eq!(way, None, "{}", world.title());
        assert!(found.complete && found.states > 1_000, "{}: {}", world.title(), figures(&found));
    }

    #[test]
    fn in_small_bounds_every_promise_holds_in_every_state() {
        for bounds in [small(2, 3, 1), small(3, 2, 1), small(4, 2, 1)] {
            all_holds(&Rules { bounds, flaw: None });
        }
    }

    #[test]
    fn a_heal_within_small_bounds_keeps_every_promise() {
        let bounds = heal::Bounds { nodes: 3, messages: 1, lineages: 3, crashes: 1 };
        all_holds(&Heal { bounds, flaw: None });
        let found = search(&Heal { bounds, flaw: Some(heal::Flaw::PastIsNews) }, budget(1, 60));
        assert!(found.broken.is_some_and(|(_, trace)| steps::<Heal>(&trace).lines().count() < 12));
    }

    #[test]
    fn mistakes_that_show_early_are_found_and_the_way_there_is_told() {
        let early = [
            (Flaw::ReleasedBeforeAck, Broken::Uncopied),
            (Flaw::VotesTwice, Broken::TwoBranches),
            (Flaw::RestartedVotes, Broken::TwoBranches),
            (Flaw::TakeoverAlone, Broken::TwoBranches),
            (Flaw::FencedIsAcked, Broken::Uncopied),
            (Flaw::SealedGoesOn, Broken::NotInherited),
            (Flaw::NewOwnerWithoutLog, Broken::NotInherited),
        ];
        for (flaw, expected) in early {
            let found = search(&Rules { bounds: bounds_of(flaw), flaw: Some(flaw) }, budget(1, 60));
            let (broken, trace) = found.broken.unwrap();
            assert_eq!(broken, expected, "{flaw:?}\n{}", steps::<Rules>(&trace));
            assert!((2..=6).contains(&trace.len()), "{flaw:?}\n{}", steps::<Rules>(&trace));
            assert!(steps::<Rules>(&trace).lines().all(|line| line.len() > 15), "{}", steps::<Rules>(&trace));
        }
    }

    #[test]
    fn a_takeover_and_a_handoff_can_be_reached() {
        let found = search(&Rules { bounds: small(3, 2, 0), flaw: None }, budget(2, 60));
        for (goal, reached) in Goal::ALL.iter().zip(found.goals) {
            let expected = !matches!(goal, Goal::LetTakeOver | Goal::HandoffSurvived | Goal::NewLineage | Goal::Heal);
            assert_eq!(reached.is_some(), expected, "{goal:?}");
        }
    }

    #[test]
    fn a_search_that_is_cut_short_says_so() {
        let found =
            search(&Rules { bounds: SEARCHES[5], flaw: None }, Budget { states: 5_000, time: Duration::from_secs(60) });
        assert!(!found.complete && found.states < 6_000);
        assert!(figures(&found).ends_with("INCOMPLETE: budget exceeded"), "{}", figures(&found));
    }
}
