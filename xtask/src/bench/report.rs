//! The page that a contest becomes: medians with their spread, and ratios to the others of the same round.
//!
//! Invariants: a ratio compares what was measured one after the other; a figure that nobody measured is a dash, never a zero;
//! each table says how and when it was measured, and stays as it is until that load is measured again.

use super::contest::{Contest, Scenario, Turn};
use crate::run;
use anyhow::Result;
use std::fmt::Write;

/// A table for each load that was measured, with the load's name.
pub(super) fn tables(contest: &Contest, turns: &[Turn]) -> Result<Vec<(&'static str, String)>> {
    let today = run::output(run::command("date").args(["-u", "+%Y-%m-%d"]))?;
    let origin = format!("on {} at commit {}, on {}", today.trim(), run::commit()?, run::machine()?);
    let measured = contest.scenarios.iter().filter(|scenario| turns.iter().any(|turn| turn.scenario == scenario.name));
    let with_versions = |scenario: &Scenario| {
        let peers = contest
            .peers
            .iter()
            .filter(|peer| scenario.is_for(peer) && turns.iter().any(|turn| turn.peer == peer.name));
        let versions = peers.filter_map(|peer| peer.program.version().transpose());
        let parts = std::iter::once(Ok(origin.clone())).chain(versions).collect::<Result<Vec<_>>>()?;
        Ok((scenario.name, table(contest, scenario, turns, &parts.join("; "))?))
    };
    measured.map(with_versions).collect()
}

/// The whole page of a contest: these tables, and those of the page as it was for the other loads.
pub(super) fn page(contest: &Contest, tables: &[(&str, String)], old: &str) -> String {
    let mut page = format!(
        "# {}\n\nWritten by `cargo xtask bench{}`. {} In each round the peers take turns, each time with fresh servers. Figures are \
         medians, with the smallest and the largest in brackets; a ratio is the median of the ratios of each round. **Compare \
         within a table only:** absolute figures move with the machine, even from one round to the next. † marks a turn in which \
         the generator itself was late: the server may be better than that. The last column is the most that other programs used \
         of the machine during a peer's turns.\n",
        contest.title, contest.options, contest.about
    );
    for scenario in contest.scenarios {
        let heading = format!("{}:", scenario.name);
        let new = tables.iter().find(|(name, _)| *name == scenario.name).map(|(_, table)| table.as_str());
        if let Some(table) = new.or_else(|| old.split("\n## ").find(|table| table.starts_with(&heading))) {
            page.extend(["\n## ", table.trim_end(), "\n"]);
        }
    }
    page
}

/// Its heading's text, how it was measured, and the figures.
fn table(contest: &Contest, scenario: &Scenario, turns: &[Turn], origin: &str) -> Result<String> {
    let headings: Vec<&str> = scenario.figures.iter().map(|figure| figure.heading).collect();
    let of = |peer: &str| -> Vec<&Turn> {
        turns.iter().filter(|turn| turn.scenario == scenario.name && turn.peer == peer).collect()
    };
    let rounds = contest.peers.iter().map(|peer| of(peer.name).len()).max().unwrap_or_default();
    let plural = if rounds == 1 { "" } else { "s" };
    let mut page = format!("{}: {}\n\n{rounds} round{plural} {origin}.\n\n", scenario.name, scenario.shows);
    writeln!(page, "| peer | {} | others' cores |", headings.join(" | "))?;
    writeln!(page, "|---|{}", "---|".repeat(headings.len() + 1))?;
    for peer in contest.peers.iter().map(|peer| peer.name).filter(|peer| !of(peer).is_empty()) {
        let late = if of(peer).iter().any(|turn| turn.generator_late) { " †" } else { "" };
        let cells = (0..headings.len()).map(|index| match spread(&of(peer), index) {
            Some([low, median, high]) => {
                let part = part(of(peer).iter().filter_map(|turn| turn.figure(index)).count(), rounds);
                format!("{} ({}–{}){part}{late}", short(median), short(low), short(high))
            }
            None => "–".to_owned(),
        });
        let others = of(peer).iter().map(|turn| turn.others_cores).fold(0.0, f64::max);
        writeln!(page, "| {peer} | {} | {others:.2} |", cells.collect::<Vec<_>>().join(" | "))?;
    }
    for (one, other) in contest.ratios.iter().filter(|(one, other)| !of(one).is_empty() && !of(other).is_empty()) {
        let ratio = |index| {
            let (ours, theirs) = (of(one), of(other));
            let pairs =
                ours.iter().zip(&theirs).filter_map(|(ours, theirs)| ours.figure(index).zip(theirs.figure(index)));
            let ratios: Vec<f64> =
                pairs.filter(|(_, theirs)| *theirs > 0.0).map(|(ours, theirs)| ours / theirs).collect();
            let part = part(ratios.len(), rounds);
            median(ratios).map_or_else(|| "–".to_owned(), |ratio| format!("{ratio:.2}×{part}"))
        };
        let cells: Vec<String> = (0..headings.len()).map(ratio).collect();
        writeln!(page, "| *{one} to {other}* | {} | |", cells.join(" | "))?;
    }
    Ok(page)
}

/// Says so if only some of the rounds had a figure.
fn part(some: usize, rounds: usize) -> String {
    if some < rounds { format!(" in {some} of {rounds} rounds") } else { String::new() }
}

/// Smallest, median, largest of a figure over the turns that have it.
fn spread(turns: &[&Turn], index: usize) -> Option<[f64; 3]> {
    let values: Vec<f64> = turns.iter().filter_map(|turn| turn.figure(index)).collect();
    let (low, high) = (values.iter().copied().reduce(f64::min)?, values.iter().copied().reduce(f64::max)?);
    Some([low, median(values)?, high])
}

/// The median.
fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let half = values.len() / 2;
    let upper = *values.get(half)?;
    Some(if values.len() % 2 == 1 { upper } else { f64::midpoint(values[half - 1], upper) })
}

/// Three digits, thousands as k.
fn short(value: f64) -> String {
    match value {
        v if v >= 999_500.0 => format!("{:.2} M", v / 1e6),
        v if v >= 9_995.0 => format!("{:.0} k", v / 1e3),
        v if v >= 99.95 => format!("{v:.0}"),
        v if v >= 9.995 => format!("{v:.1}"),
        0.0 => "0".to_owned(),
        v => format!("{v:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::single::CONTEST;

    fn turn(peer: &'static str, scenario: &'static str, figures: &[f64]) -> Turn {
        let figures = figures.iter().copied().map(Some).collect();
        Turn { peer, scenario, figures, generator_late: false, is_broken: false, others_cores: 0.0 }
    }

    #[test]
    fn the_median_of_an_even_number_is_between_the_middle_two() {
        let turns: Vec<Turn> = [4.0, 1.0, 3.0, 2.0].iter().map(|v| turn("starling", "S2", &[*v])).collect();
        let all: Vec<&Turn> = turns.iter().collect();
        assert_eq!(spread(&all, 0), Some([1.0, 2.5, 4.0]));
        assert_eq!(spread(&all[..3], 0), Some([1.0, 3.0, 4.0]));
        assert_eq!(spread(&all, 1), None);
    }

    #[test]
    fn figures_are_shortened_without_losing_their_size() {
        let shown = [0.0, 0.456, 12.345, 123.4, 9_994.0, 12_345.0, 2_345_678.0].map(short);
        assert_eq!(shown, ["0", "0.46", "12.3", "123", "9994", "12 k", "2.35 M"]);
    }

    #[test]
    fn ratios_are_ours_to_theirs_a_dash_where_nothing_was_measured_and_left_out_where_nobody_was() {
        let scenario = &CONTEST.scenarios[0];
        let turns = [turn("floor-write", scenario.name, &[100.0]), turn("starling", scenario.name, &[250.0])];
        let page = table(&CONTEST, scenario, &turns, "today").unwrap();
        assert!(page.contains("| *starling to floor-write* | 2.50× | – |"), "{page}");
        assert!(!page.contains("*starling to socketioxide*"), "{page}");
    }

    #[test]
    fn ratios_compare_turns_of_one_round() {
        let scenario = &CONTEST.scenarios[0];
        // The machine's speed changes from round to round: the ratio of the medians would be 2.5.
        let turns: Vec<Turn> = [(100.0, 250.0), (30.0, 60.0), (200.0, 400.0)]
            .iter()
            .flat_map(|(floor, ours)| {
                [turn("floor-write", scenario.name, &[*floor]), turn("starling", scenario.name, &[*ours])]
            })
            .collect();
        let page = table(&CONTEST, scenario, &turns, "today").unwrap();
        assert!(page.contains("| *starling to floor-write* | 2.00× | – |"), "{page}");
        assert!(page.contains("\n3 rounds today.\n"), "{page}");
    }

    #[test]
    fn a_figure_that_some_rounds_lack_says_so() {
        let scenario = &CONTEST.scenarios[0];
        let rounds = [("floor-write", &[10.0][..]), ("floor-write", &[]), ("starling", &[20.0]), ("starling", &[20.0])];
        let turns = rounds.map(|(peer, figures)| turn(peer, scenario.name, figures));
        let page = table(&CONTEST, scenario, &turns, "today").unwrap();
        assert!(
            page.contains("| 10.0 (10.0–10.0) in 1 of 2 rounds |") && page.contains("| 20.0 (20.0–20.0) |"),
            "{page}"
        );
        assert!(page.contains("| 2.00× in 1 of 2 rounds |"), "{page}");
    }

    #[test]
    fn a_table_stays_until_its_load_is_measured_again() {
        let [first, second] = [CONTEST.scenarios[0].name, CONTEST.scenarios[1].name];
        let old = format!("# Old\n\n## {first}: one\n\n| 1 |\n\n## {second}: two\n\n| 2 |\n\n## Gone: three\n");
        let tables = tables(&CONTEST, &[turn("starling", second, &[7.0])]).unwrap();
        let page = page(&CONTEST, &tables, &old);
        assert!(page.contains(&format!("\n## {first}: one\n\n| 1 |\n\n## {second}: ")), "{page}");
        assert!(!page.contains("| 2 |") && !page.contains("Gone"), "{page}");
    }

    #[test]
    fn a_page_that_nobody_measured_anew_stays_as_it_is() {
        let single = (&CONTEST, include_str!("../../../docs/benchmarks.md"));
        let cluster = (&crate::bench::cluster::CONTEST, include_str!("../../../docs/benchmarks-cluster.md"));
        for (contest, old) in [single, cluster] {
            assert_eq!(page(contest, &[], old), old);
        }
    }
}
