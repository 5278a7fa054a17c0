//! The verdict of a run and its reports: text, JSON, and the files derived from the JSON.

mod files;
mod json;
mod text;

pub(crate) use files::{FileError, JsonReport, write};
pub(crate) use json::{Document, machine, schema};
pub(crate) use text::{conclusion, heading, report, second_line, step_line};

use schemars::JsonSchema;
use serde::Serialize;

use crate::coordinator::Run;
use crate::find::Found;

/// The outcome of a run. Each has its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// All expectations were met.
    Pass,
    /// An expectation failed.
    Fail,
    /// The generator was late or saturated, so the results understate the server.
    Invalid,
    /// The user stopped the run.
    Interrupted,
}

impl Verdict {
    /// Determines the verdict. Correctness failures always count; timing failures count only if the generator kept up.
    pub(crate) fn of(run: &Run, found: Option<&Found>) -> Verdict {
        // A search includes failing rates by design. It passes if any rate passed.
        if let Some(found) = found {
            return match found.rate {
                _ if run.interrupted => Verdict::Interrupted,
                Some(_) => Verdict::Pass,
                None => Verdict::Fail,
            };
        }
        let failed = run.steps.iter().flat_map(|step| &step.checks).filter(|check| !check.passed);
        let (about_time, wrong): (Vec<_>, Vec<_>) = failed.partition(|check| check.about_time);
        let invalid = run.steps.iter().any(|step| !step.generator.invalid.is_empty());
        if run.interrupted {
            Verdict::Interrupted
        } else if !wrong.is_empty() {
            Verdict::Fail
        } else if invalid {
            Verdict::Invalid
        } else if !about_time.is_empty() {
            Verdict::Fail
        } else {
            Verdict::Pass
        }
    }

    /// The process exit code for this verdict.
    pub(crate) fn code(self) -> u8 {
        match self {
            Verdict::Pass => 0,
            Verdict::Fail => 99,
            Verdict::Invalid => 98,
            Verdict::Interrupted => 130,
        }
    }
}

/// Writes `text` and flushes.
///
/// # Errors
/// The pipe is closed or the disk is full.
pub(crate) fn write_all(out: &mut impl std::io::Write, text: &str) -> std::io::Result<()> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Formats a number with thousands separators and no decimals.
pub(crate) fn count(number: f64) -> String {
    let digits = format!("{:.0}", number.abs());
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    if number < -0.5 { format!("-{text}") } else { text }
}

/// Formats milliseconds, with fewer decimals for larger values.
pub(crate) fn milliseconds(value: f64) -> String {
    match value {
        value if value < 10.0 => format!("{value:.2}"),
        value if value < 100.0 => format!("{value:.1}"),
        value => count(value),
    }
}

/// Formats a byte count in the largest fitting binary unit.
pub(crate) fn bytes(value: f64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let (mut value, mut unit) = (value, 0);
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    let digits = usize::from(unit > 0 && value < 100.0);
    format!("{value:.digits$} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_for_reading() {
        assert_eq!([0.0, 999.0, 1000.0, 1_234_567.0, -4321.0].map(count), ["0", "999", "1,000", "1,234,567", "-4,321"]);
        assert_eq!([0.123, 12.34, 1234.5].map(milliseconds), ["0.12", "12.3", "1,234"]);
        assert_eq!([0.0, 1000.0, 1536.0, 3e9].map(bytes), ["0 B", "1000 B", "1.5 KiB", "2.8 GiB"]);
    }
}
