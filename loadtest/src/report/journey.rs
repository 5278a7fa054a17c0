//! The steps of a journey in the text report, the Markdown report and `loadtest plan`.

use std::fmt::{self, Write as _};

use serde_json::Value;

use crate::results::journey::JourneyFigures;
use crate::scenario::journey::Journey;
use crate::util::format::{count, milliseconds};

/// Writes a line for each step, and one for each reason of its failures.
pub(super) fn write_text(out: &mut String, journey: &JourneyFigures) -> fmt::Result {
    writeln!(out, "  journey     finished {}  failed {}", count(journey.finished as f64), journey.failed)?;
    let width = journey.steps.iter().map(|step| step.name.chars().count()).max().unwrap_or(0);
    for step in &journey.steps {
        let done = count(step.done as f64);
        write!(out, "    line {:<4} {:<width$}  done {done}  failed {}", step.line, step.name, step.failed)?;
        if step.latency.count > 0 {
            let [p50, p99, max] = [step.latency.p50_ms, step.latency.p99_ms, step.latency.max_ms].map(milliseconds);
            write!(out, "  p50 {p50}  p99 {p99}  max {max} ms")?;
        }
        writeln!(out)?;
        step.failures.iter().try_for_each(|(reason, times)| writeln!(out, "{:16}{reason} ({times}×)", ""))?;
    }
    Ok(())
}

/// A table of the journey's steps in all measurements of a JSON report; empty without a journey.
pub(super) fn markdown(report: &Value) -> String {
    let mut rows = String::new();
    for measurement in report["steps"].as_array().into_iter().flatten() {
        for step in measurement["journey"]["steps"].as_array().into_iter().flatten() {
            let time = |key: &str| step["latency"][key].as_f64().filter(|_| step["latency"]["count"] != 0);
            let [p50, p99] = ["p50_ms", "p99_ms"].map(|key| time(key).map_or_else(|| "–".to_owned(), milliseconds));
            let name = step["name"].as_str().unwrap_or_default().replace('|', "\\|").replace(['`', '\n'], " ");
            let (members, line, done, failed) =
                (&measurement["members"], &step["line"], &step["done"], &step["failed"]);
            rows += &format!("| {members} | {line} | `{name}` | {done} | {failed} | {p50} | {p99} |\n");
        }
    }
    if rows.is_empty() {
        return rows;
    }
    format!("\n| members | line | step | done | failed | p50 ms | p99 ms |\n|--:|--:|---|--:|--:|--:|--:|\n{rows}")
}

/// Lists which steps run in a ramp, and which in a hold.
pub(super) fn outline(journey: &Journey) -> String {
    let (arrival, activity) = journey.steps.split_at(journey.activity);
    let mut out = String::new();
    for (title, steps) in [("arrival, during a ramp", arrival), ("activity, in each hold", activity)] {
        out += &format!("\n{title}:{}\n", if steps.is_empty() { " none" } else { "" });
        let shown = steps.iter().filter(|step| !step.action.is_loop());
        out.extend(shown.map(|step| format!("  line {:<4} {}\n", step.line, step.label)));
    }
    out
}
