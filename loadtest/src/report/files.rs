//! Report files derived from the JSON report: HTML, CSV, Markdown and HdrHistogram percentiles. A saved report produces
//! the same files as the original run.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::settings::args::Outputs;
use crate::util::format::{count, milliseconds};

/// The HTML template. Its scripts render the embedded JSON report.
const PAGE: &str = include_str!("../../assets/report/page.html");
/// Placeholders in the template, and the assets that replace them before the report is inserted.
const PARTS: [(&str, &[&str]); 2] = [
    ("/*style*/", &[include_str!("../../assets/report/style.css")]),
    ("/*script*/", &[include_str!("../../assets/report/plot.js"), include_str!("../../assets/report/page.js")]),
];
/// The placeholder for the JSON report.
const REPORT_PLACEHOLDER: &str = "/*report*/null";

/// Why a report cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: std::io::Error },
    #[error("{path} is not a report of `loadtest run --json`: {reason}")]
    NotAReport { path: PathBuf, reason: String },
}

/// A JSON report, both as text and parsed.
#[derive(Debug)]
pub(crate) struct JsonReport {
    text: String,
    /// The parsed document.
    pub(crate) value: Value,
}

impl JsonReport {
    /// Parses a JSON report.
    ///
    /// # Errors
    /// The text is not JSON or was not written by this tool.
    pub(crate) fn parse(text: String) -> Result<JsonReport, String> {
        let value: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        match value["tool"]["name"].as_str() {
            Some(env!("CARGO_PKG_NAME")) => Ok(JsonReport { text, value }),
            Some(_) | None => Err("`tool.name` is not `loadtest`".to_owned()),
        }
    }

    /// Reads a JSON report from a file.
    pub(crate) fn read(path: &Path) -> Result<JsonReport, FileError> {
        let text =
            crate::util::input::read_text(path).map_err(|error| FileError::Io { path: path.to_owned(), error })?;
        JsonReport::parse(text).map_err(|reason| FileError::NotAReport { path: path.to_owned(), reason })
    }
}

/// Renders a report in one file format.
type Renderer = fn(&JsonReport) -> String;

/// Writes every requested file; `-` is stdout.
///
/// # Errors
/// A file cannot be written. The other files are still written.
pub(crate) fn write(report: &JsonReport, outputs: &Outputs) -> Result<(), FileError> {
    let Outputs { json, html, csv, md, hgrm } = outputs;
    let renderers: [(&Option<PathBuf>, Renderer); 5] =
        [(json, |report| report.text.clone()), (html, page), (csv, series), (md, table), (hgrm, percentiles)];
    let mut outcome = Ok(());
    for (path, render) in renderers {
        let Some(path) = path else { continue };
        let written = match path.to_str() {
            Some("-") => write_all(&mut std::io::stdout(), &render(report)),
            Some(_) | None => std::fs::write(path, render(report)),
        };
        if let Err(error) = written {
            outcome = Err(FileError::Io { path: path.clone(), error });
        }
    }
    outcome
}

/// Writes `text` and flushes.
pub(crate) fn write_all(out: &mut impl std::io::Write, text: &str) -> std::io::Result<()> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Renders a self-contained HTML page.
fn page(report: &JsonReport) -> String {
    let page = PARTS.iter().fold(PAGE.to_owned(), |page, (place, parts)| page.replacen(place, &parts.concat(), 1));
    // Escape `<`, so that the report cannot close the script element.
    page.replacen(REPORT_PLACEHOLDER, &report.text.replace('<', "\\u003c"), 1)
}

/// Renders CSV with one row per second and a group of columns per server.
fn series(report: &JsonReport) -> String {
    let report = &report.value;
    const OWN: [&str; 11] = [
        "at_s",
        "planned",
        "members",
        "published",
        "delivered",
        "p50_ms",
        "p90_ms",
        "p99_ms",
        "max_ms",
        "disconnects",
        "reordered",
    ];
    const NODE: [&str; 6] = ["up", "cores", "rss_bytes", "connections", "queue_bytes", "mesh_bytes_per_second"];
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let nodes = items(&report["timeline"]["nodes"]);
    let names = nodes.iter().flat_map(|node| NODE.map(|name| format!("{} {name}", node.as_str().unwrap_or_default())));
    let mut out: String = OWN.into_iter().map(str::to_owned).chain(names).collect::<Vec<_>>().join(",") + "\n";
    for second in items(&report["timeline"]["seconds"]) {
        let own = OWN.iter().map(|name| second[*name].clone());
        let servers = items(&second["nodes"]);
        let per_server = servers.iter().flat_map(|node| NODE.map(|name| node[name].clone()));
        let cells = own.chain(per_server).map(|value| if value.is_null() { String::new() } else { value.to_string() });
        out += &(cells.collect::<Vec<_>>().join(",") + "\n");
    }
    out
}

/// The steps as a Markdown table, for a pull request.
fn table(report: &JsonReport) -> String {
    let report = &report.value;
    let mut out = format!("**{}**\n\n", report["conclusion"].as_str().unwrap_or_default());
    out += "| members | delivered/s | p50 ms | p99 ms | max ms | lost | out of order | server cores |\n";
    out += "|--:|--:|--:|--:|--:|--:|--:|--:|\n";
    for step in report["steps"].as_array().into_iter().flatten() {
        let cell = |place: &str, render: fn(f64) -> String| {
            step.pointer(place).and_then(Value::as_f64).map_or_else(|| "–".to_owned(), render)
        };
        // Writing to a string cannot fail.
        let _ = writeln!(
            out,
            "| {} | {} | {} | {} | {} | {} | {} | {} |",
            cell("/members", count),
            cell("/deliveries_per_second", count),
            cell("/latency/deliver/p50_ms", milliseconds),
            cell("/latency/deliver/p99_ms", milliseconds),
            cell("/latency/deliver/max_ms", milliseconds),
            cell("/lost", count),
            cell("/reordered", count),
            cell("/server/cores", |cores| format!("{cores:.2}")),
        );
    }
    out += &super::journey::markdown(report);
    let command: Vec<&str> = report["command"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    out + &format!("\n`{}`\n", command.join(" "))
}

/// The latency of deliveries in the last step, in HdrHistogram's text form.
fn percentiles(report: &JsonReport) -> String {
    let step = report.value["steps"].as_array().and_then(|steps| steps.last()).unwrap_or(&Value::Null);
    let all = step["latency"]["deliver"]["count"].as_f64().unwrap_or_default();
    let mut out = format!("{:>12} {:>14} {:>10} {:>14}\n\n", "Value", "Percentile", "TotalCount", "1/(1-Percentile)");
    for point in step["spectrum"]["deliver"].as_array().into_iter().flatten() {
        let Some((quantile, ms)) = point[0].as_f64().zip(point[1].as_f64()) else { continue };
        let rarity = if quantile < 1.0 { format!(" {:14.2}", 1.0 / (1.0 - quantile)) } else { String::new() };
        // Writing to a string cannot fail.
        let _ = writeln!(out, "{ms:12.3} {quantile:14.12} {:10.0}{rarity}", (quantile * all).ceil());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn report() -> JsonReport {
        let report = json!({
            "tool": {"name": "loadtest"},
            "conclusion": "PASS </script>",
            "command": ["loadtest", "run", "chat"],
            "steps": [{
                "members": 1000,
                "deliveries_per_second": 12_345.6,
                "latency": {"deliver": {"p50_ms": 1.5}},
                "lost": 0,
            }],
            "timeline": {
                "nodes": ["a"],
                "seconds": [{"at_s": 1.0, "members": 7, "nodes": [{"up": true, "cores": 0.5}]}],
            },
        });
        JsonReport::parse(report.to_string()).unwrap()
    }

    #[test]
    fn the_page_holds_the_report_and_nothing_in_it_can_end_the_script() {
        let page = page(&report());
        assert!(page.contains(r"PASS \u003c/script>") && !page.contains(REPORT_PLACEHOLDER));
        assert!(!page.contains("src=\"http") && !page.contains("href=\"http"), "the page must be self-contained");
    }

    #[test]
    fn every_second_is_a_line_with_as_many_cells_as_there_are_names() {
        let series = series(&report());
        let lines: Vec<&str> = series.lines().collect();
        assert_eq!(lines.len(), 2);
        assert!(lines[0].ends_with("a mesh_bytes_per_second") && lines[1].starts_with("1.0,,7,"), "{series}");
        assert_eq!(lines[0].matches(',').count(), lines[1].matches(',').count());
    }

    #[test]
    fn the_table_has_a_row_for_every_step_and_a_dash_for_what_was_not_measured() {
        let table = table(&report());
        assert!(table.contains("| 1,000 | 12,346 | 1.50 | – | – | 0 | – | – |"), "{table}");
        assert!(table.ends_with("`loadtest run chat`\n"));
    }

    #[test]
    fn percentiles_are_those_of_the_last_step_and_the_largest_has_no_rarity() {
        let step = json!({"latency": {"deliver": {"count": 200}}, "spectrum": {"deliver": [[0.75, 1.5], [1.0, 20.0]]}});
        let report = json!({"tool": {"name": "loadtest"}, "steps": [{}, step]});
        let text = percentiles(&JsonReport::parse(report.to_string()).unwrap());
        let lines: Vec<Vec<&str>> = text.lines().skip(2).map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines, [&["1.500", "0.750000000000", "150", "4.00"][..], &["20.000", "1.000000000000", "200"]]);
    }

    #[test]
    fn other_files_are_rejected_as_reports() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("other.json");
        std::fs::write(&path, "{}").unwrap();
        assert!(matches!(JsonReport::read(&path), Err(FileError::NotAReport { .. })));
        assert!(matches!(JsonReport::read(&folder.path().join("none")), Err(FileError::Io { .. })));
    }
}
