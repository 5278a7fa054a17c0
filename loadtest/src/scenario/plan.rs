//! The schedule of a run: how the number of members changes, and when to measure.
//!
//! In `0..3000@20s, hold 60s, 3000..1000@5s, hold 30s`, ramps change the number of members at a steady rate, and holds
//! publish and measure. Every ramp begins where the previous one ended; the first begins at 0.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A sequence of ramps and holds; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The segments in chronological order.
    pub(crate) segments: Vec<Segment>,
}

/// One part of a plan: a change in the number of members, or a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Segment {
    /// Members join or leave at a steady rate until there are `to`.
    Ramp {
        /// The final number of members, across all workers.
        to: u32,
        /// The intended duration of the ramp.
        over: Duration,
    },
    /// A measurement: publishers publish while the number of members stays constant.
    Hold {
        /// How long publishers publish.
        duration: Duration,
    },
}

/// How publishing is paced.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Pace {
    /// Open loop: a fixed total rate, regardless of how fast the server responds.
    Open {
        /// Messages per second.
        per_second: f64,
    },
    /// Closed loop: each publisher keeps a fixed number of messages in flight.
    Closed {
        /// Messages per publisher.
        outstanding: u32,
    },
}

/// An invalid plan.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum PlanError {
    #[error("`{0}` is neither a ramp like `0..3000@20s` nor a hold like `hold 60s`")]
    Unreadable(String),
    #[error("{0}")]
    Duration(String),
    #[error("the ramp `{text}` starts at {from}, but there are {members} members then")]
    Jump { text: String, from: u32, members: u32 },
    #[error("`{0}` measures without members; put a ramp such as `0..100@1s` before it")]
    NoMembers(String),
    #[error("the plan has no `hold`, so nothing would be measured")]
    NoHold,
}

impl Plan {
    /// A plan that holds for `duration` at each count in `members`, ramping between them at `per_second`.
    pub(crate) fn stairs(members: &[u32], per_second: u32, duration: Duration) -> Plan {
        let mut segments = Vec::new();
        let mut before = 0;
        for step in members {
            segments.push(Segment::ramp(*step, step.abs_diff(before), per_second));
            segments.push(Segment::Hold { duration });
            before = *step;
        }
        Plan { segments }
    }

    /// The largest number of members at any time.
    pub(crate) fn peak(&self) -> u32 {
        self.segments.iter().map(Segment::members).max().unwrap_or(0)
    }
}

impl Segment {
    fn ramp(to: u32, change: u32, per_second: u32) -> Segment {
        Segment::Ramp { to, over: Duration::from_secs_f64(f64::from(change) / f64::from(per_second.max(1))) }
    }

    fn members(&self) -> u32 {
        match self {
            Segment::Ramp { to, .. } => *to,
            Segment::Hold { .. } => 0,
        }
    }
}

impl FromStr for Plan {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Plan, PlanError> {
        let mut segments = Vec::new();
        let mut members = 0;
        for piece in text.split(',').map(str::trim) {
            let unreadable = || PlanError::Unreadable(piece.to_owned());
            if let Some((_, duration)) =
                piece.split_once(char::is_whitespace).filter(|(word, _)| word.eq_ignore_ascii_case("hold"))
            {
                if members == 0 {
                    return Err(PlanError::NoMembers(piece.to_owned()));
                }
                let duration = crate::util::input::duration(duration).map_err(PlanError::Duration)?;
                segments.push(Segment::Hold { duration });
                continue;
            }
            let (range, over) = piece.split_once('@').ok_or_else(unreadable)?;
            let (from, to) = range.split_once("..").ok_or_else(unreadable)?;
            let from: u32 = from.trim().parse().map_err(|_| unreadable())?;
            let to = to.trim().parse().map_err(|_| unreadable())?;
            let over = crate::util::input::duration(over).map_err(PlanError::Duration)?;
            if from != members {
                return Err(PlanError::Jump { text: piece.to_owned(), from, members });
            }
            members = to;
            segments.push(Segment::Ramp { to, over });
        }
        match segments.iter().any(|segment| matches!(segment, Segment::Hold { .. })) {
            true => Ok(Plan { segments }),
            false => Err(PlanError::NoHold),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut members = 0;
        for (index, segment) in self.segments.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            match segment {
                Segment::Ramp { to, over } => {
                    write!(f, "{comma}{members}..{to}@{}", humantime::format_duration(*over))?;
                    members = *to;
                }
                Segment::Hold { duration } => write!(f, "{comma}hold {}", humantime::format_duration(*duration))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_ramps_and_holds() {
        let plan: Plan = "0..3000@20s, hold 1m,3000 .. 1000 @ 500ms, hold 30s".parse().unwrap();
        assert_eq!(
            plan.segments,
            [
                Segment::Ramp { to: 3000, over: Duration::from_secs(20) },
                Segment::Hold { duration: Duration::from_secs(60) },
                Segment::Ramp { to: 1000, over: Duration::from_millis(500) },
                Segment::Hold { duration: Duration::from_secs(30) },
            ]
        );
        assert_eq!(plan.peak(), 3000);
    }

    #[test]
    fn a_plan_round_trips_through_text() {
        let text = "0..3000@20s, hold 1m, 3000..1000@500ms, hold 30s";
        assert_eq!(text.parse::<Plan>().unwrap().to_string(), text);
    }

    #[test]
    fn an_invalid_plan_reports_the_cause() {
        let jump = PlanError::Jump { text: "100..200@1s".to_owned(), from: 100, members: 50 };
        for (text, error) in [
            ("", PlanError::Unreadable(String::new())),
            ("hold 5s", PlanError::NoMembers("hold 5s".to_owned())),
            ("0..10@1s", PlanError::NoHold),
            ("0..50@1s, 100..200@1s, hold 1s", jump),
            ("0..50@soon, hold 1s", PlanError::Duration("`soon`: expected number at 0".to_owned())),
            ("0..-5@1s, hold 1s", PlanError::Unreadable("0..-5@1s".to_owned())),
            ("0..99999999999@1s, hold 1s", PlanError::Unreadable("0..99999999999@1s".to_owned())),
        ] {
            assert_eq!(text.parse::<Plan>(), Err(error), "{text}");
        }
    }

    #[test]
    fn stairs_hold_at_every_step_and_ramp_at_a_constant_rate() {
        let plan = Plan::stairs(&[2500, 3000], 1000, Duration::from_secs(30));
        assert_eq!(plan.to_string(), "0..2500@2s 500ms, hold 30s, 2500..3000@500ms, hold 30s");
    }
}
