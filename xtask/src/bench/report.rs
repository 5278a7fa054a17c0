//! Renders a scenario's results as a table of medians, and puts it into the suite's Markdown page.
//!
//! Invariants: a missing value is a dash, never a zero; each table states when and where it was measured; only the text
//! between a page's markers changes.

use super::chart;
use super::comparison::{of_peer, spread, with_range};
use super::suite::{Measurement, Scenario, Suite};
use crate::run;
use anyhow::{Context, Result};
use std::fmt::Write;

/// Ends the generated text that follows `<!-- table: NAME -->` or `<!-- chart: NAME -->`.
const END: &str = "<!-- end -->";

/// Precedes the machine that a page names once, for all its results.
const USUAL_MACHINE: &str = "Unless a result names another machine, it is from this one: ";

/// The date and the commit of a run, and its machine unless that is the usual one of the suite's page.
pub(super) fn origin(suite: &Suite) -> Result<String> {
    let today = run::output(run::command("date").args(["-u", "+%Y-%m-%d"]))?;
    let page = std::fs::read_to_string(run::root().join(suite.file))?;
    Ok(format!("on {} at commit {}{}", today.trim(), run::commit()?, other_machine(&page, &run::machine()?)))
}

fn other_machine(page: &str, machine: &str) -> String {
    if page.contains(&format!("{USUAL_MACHINE}{machine}.")) { String::new() } else { format!("; {machine}") }
}

/// Replaces a scenario's table in a page, and its chart if the page has one.
pub(super) fn insert(page: &str, name: &str, table: &str) -> Result<String> {
    let replace = |page: &str, kind: &str, text: &str| {
        let marker = format!("<!-- {kind}: {name} -->");
        let (before, rest) = page.split_once(&marker)?;
        Some(format!("{before}{marker}\n\n{}\n\n{}", text.trim_end(), &rest[rest.find(END)?..]))
    };
    let page = replace(page, "table", table).with_context(|| format!("the page has no marker for the table {name}"))?;
    Ok(replace(&page, "chart", &chart::bars(name, table).unwrap_or_default()).unwrap_or(page))
}

/// The results of one scenario's measurements, with a line on how they were taken.
pub(super) fn table(suite: &Suite, scenario: &Scenario, measurements: &[Measurement], origin: &str) -> Result<String> {
    let all: Vec<&Measurement> = measurements.iter().collect();
    let rounds = suite.peers.iter().map(|peer| of_peer(&all, peer.name).len()).max().unwrap_or_default();
    let (zero, shown): (Vec<usize>, Vec<usize>) =
        (0..scenario.metrics.len()).partition(|index| all.iter().all(|one| one.value(*index) == Some(0.0)));
    let headings = |columns: &[usize]| columns.iter().map(|index| scenario.metrics[*index].heading).collect::<Vec<_>>();
    let mut text =
        format!("| {} | {} |\n|---|{}\n", scenario.name, headings(&shown).join(" | "), "---|".repeat(shown.len()));
    let mut setup = vec![origin.to_owned()];
    for peer in suite.peers {
        let runs = of_peer(&all, peer.name);
        if !runs.is_empty() {
            let late = if runs.iter().any(|one| one.generator_late) { " †" } else { "" };
            let cells: Vec<String> = shown.iter().map(|index| cell(&runs, *index, rounds)).collect();
            writeln!(text, "| {}{late} | {} |", peer.name, cells.join(" | "))?;
            setup.extend(peer.program.version()?);
        }
    }
    setup.dedup();
    let none = if zero.is_empty() { String::new() } else { format!("None {}. ", headings(&zero).join(" or ")) };
    let plural = if rounds == 1 { "" } else { "s" };
    let background = all.iter().map(|one| one.background_cores).fold(0.0, f64::max);
    let setup = setup.join("; ");
    writeln!(text, "\n<sub>{none}{rounds} round{plural} {setup}; background load {background:.2} cores.</sub>")?;
    Ok(text)
}

/// The median of one peer's values of a metric, their range if they differ, and a note if some rounds have none.
fn cell(runs: &[&Measurement], index: usize, rounds: usize) -> String {
    let some = runs.iter().filter_map(|one| one.value(index)).count();
    let note = if some < rounds { format!(" in {some} of {rounds} rounds") } else { String::new() };
    spread(runs, index).map_or_else(|| "–".to_owned(), |spread| format!("{}{note}", with_range(spread)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::{applications, rooms::SUITE};

    /// The table of the first scenario, with these values of Starling in each round.
    fn table_of(rounds: &[&[f64]], generator_late: bool) -> String {
        let measurement = |values: &&[f64]| Measurement {
            peer: "starling",
            values: values.iter().copied().map(Some).collect(),
            generator_late,
            violates_guarantee: false,
            background_cores: 0.0,
        };
        table(&SUITE, &SUITE.scenarios[0], &rounds.iter().map(measurement).collect::<Vec<_>>(), "today").unwrap()
    }

    #[test]
    fn missing_values_and_a_late_generator_are_marked() {
        let text = table_of(&[&[250.0, 10.0], &[60.0], &[400.0]], true);
        assert!(text.contains("| starling † | 250 (60.0–400) | 10.0 in 1 of 3 rounds | – |"), "{text}");
        assert!(text.contains("3 rounds today; ") && !text.contains("socketioxide"), "{text}");
    }

    #[test]
    fn a_column_of_zeros_becomes_a_sentence() {
        let [none, some] = [0.0, 2.0].map(|lost| table_of(&[&[1.0, 1.0, 1.0, 1.0, lost]], false));
        assert!(none.contains("None lost.") && !none.contains("| lost |"), "{none}");
        assert!(!some.contains("None") && some.contains("| lost |"), "{some}");
    }

    #[test]
    fn only_the_measured_table_and_its_chart_change() {
        let kept = "Text\n<!-- table: A -->\n| 1 |\n<!-- end -->\n";
        let old = format!("{kept}<!-- chart: B -->\nold\n<!-- end -->\n<!-- table: B -->\nold\n<!-- end -->\n{kept}");
        let page = insert(&old, "B", &table_of(&[&[7.0]], false)).unwrap();
        assert!(page.starts_with(kept) && page.ends_with(kept) && !page.contains("old"), "{page}");
        assert!(page.contains("bar [7]") && page.contains("| starling | 7.00 |"), "{page}");
        assert!(insert(&old, "C", "").is_err());
    }

    #[test]
    fn only_the_usual_machine_of_a_page_is_omitted() {
        let page = format!("{USUAL_MACHINE}A (2 cores).\n<sub>3 rounds today; B (4 cores).</sub>");
        assert_eq!(["A (2 cores)", "B (4 cores)"].map(|machine| other_machine(&page, machine)), ["", "; B (4 cores)"]);
    }

    #[test]
    fn each_page_has_exactly_the_tables_of_its_suite() {
        for suite in [&SUITE, &applications::SUITE] {
            let page = std::fs::read_to_string(run::root().join(suite.file)).unwrap();
            assert!(page.contains(USUAL_MACHINE), "{}", suite.file);
            let marked = page.lines().filter_map(|line| line.strip_prefix("<!-- table: ")?.strip_suffix(" -->"));
            assert_eq!(marked.collect::<Vec<_>>(), suite.scenarios.iter().map(|it| it.name).collect::<Vec<_>>());
            assert_eq!(page.matches(END).count(), suite.scenarios.len() + page.matches("<!-- chart: ").count());
        }
    }
}
