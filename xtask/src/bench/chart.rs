//! Draws the first column of a results table as a Mermaid bar chart.
//!
//! Invariant: a chart is read from the table's text, so it shows the same figures.

/// The chart of the Markdown table in `section`, followed by a blank line. `None` if the table has no values.
pub(super) fn bars(title: &str, section: &str) -> Option<String> {
    let mut rows = section.lines().filter_map(|line| {
        let mut cells = line.strip_prefix("| ")?.split(" |").map(str::trim);
        cells.next().zip(cells.next())
    });
    let (_, metric) = rows.next()?;
    let (peers, values): (Vec<&str>, Vec<f64>) = rows.filter_map(|(peer, cell)| Some((peer, median(cell)?))).unzip();
    let top = values.iter().copied().reduce(f64::max)?;
    let peers = peers.join("\", \"");
    let values = values.iter().map(f64::to_string).collect::<Vec<_>>().join(", ");
    Some(format!(
        "```mermaid\nxychart-beta horizontal\n    title \"{title}\"\n    x-axis [\"{peers}\"]\n    \
         y-axis \"{metric}\" 0 --> {top}\n    bar [{values}]\n```\n\n"
    ))
}

/// The first number of a cell such as `1.13M (961k–1.22M)`.
fn median(cell: &str) -> Option<f64> {
    cell.split(' ').next()?.replace('k', "e3").replace('M', "e6").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_starts_at_zero_and_omits_peers_without_a_value() {
        let table =
            "| peer | rate | b |\n|---|---|---|\n| a | 1.13M (961k–1.22M) | 1 |\n| b | – | 2 |\n| c | 50k | 3 |\n";
        let chart = bars("Load", table).unwrap();
        assert!(
            chart.contains("[\"a\", \"c\"]\n    y-axis \"rate\" 0 --> 1130000\n    bar [1130000, 50000]"),
            "{chart}"
        );
        assert_eq!(bars("Load", "| peer | rate |\n|---|---|\n| a | – |\n"), None);
    }
}
