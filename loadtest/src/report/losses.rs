//! The lines of the text report that show when deliveries were lost or missed.

use std::fmt::{self, Write as _};

use crate::results::step::{LossSecond, Step};

/// The most periods in one line. The JSON report has every second.
const PERIODS_MAX: usize = 8;

pub(super) fn write_text(out: &mut String, step: &Step) -> fmt::Result {
    if step.lost > 0 {
        writeln!(out, "  loss        {} within sessions, sent at {}", step.lost, periods(step, |it| it.lost))?;
    }
    if step.missed > 0 {
        writeln!(out, "  missed      {} between sessions, sent at {}", step.missed, periods(step, |it| it.missed))?;
    }
    Ok(())
}

/// Lists the runs of consecutive seconds, each with its sum.
fn periods(step: &Step, count: fn(&LossSecond) -> u64) -> String {
    let seconds: Vec<&LossSecond> = step.losses.iter().filter(|second| count(second) > 0).collect();
    let mut periods = seconds.chunk_by(|one, next| next.at_s - one.at_s < 1.5).map(|period| {
        let (start_s, sum) = (period[0].at_s, period.iter().copied().map(count).sum::<u64>());
        format!("{start_s:.1}-{:.1} s ({sum})", start_s + period.len() as f64)
    });
    let shown = periods.by_ref().take(PERIODS_MAX).collect::<Vec<_>>().join(", ");
    if periods.next().is_some() { shown + " and later" } else { shown }
}
