//! `loadtest plan`: describes the schedule and requirements of a run without connecting.

use std::fmt::Write as _;
use std::time::Duration;

use super::text::heading;
use crate::scenario::plan::{Pace, Segment};
use crate::settings::Settings;
use crate::util::format::count;

/// Formats the schedule, process count and expectations of a run.
pub(crate) fn preview(settings: &Settings) -> String {
    let mut out = heading(settings) + "\n\n";
    let (mut at, mut members) = (Duration::ZERO, 0);
    for segment in &settings.plan.segments {
        let clock = format!("{}:{:02}", at.as_secs() / 60, at.as_secs() % 60);
        // Writing to a string cannot fail.
        let _ = writeln!(out, "{clock:>6}  {}", describe_segment(settings, *segment, members));
        match segment {
            Segment::Ramp { to, over } => {
                members = *to;
                at += *over;
            }
            Segment::Hold { duration } => at += *duration,
        }
    }
    out.extend(settings.journey.as_ref().map(|journey| super::journey::outline(&journey.compiled)));
    let total = humantime::format_duration(Duration::from_secs(at.as_secs()));
    let expected: Vec<String> = settings.expectations.iter().map(ToString::to_string).collect();
    let _ = writeln!(out, "\nabout {total}, {} generator process(es)", settings.procs);
    let _ = writeln!(out, "every measurement must meet: {}", expected.join("  "));
    if settings.stops_at_failure {
        let _ = writeln!(out, "the run stops at the first measurement that fails");
    }
    out
}

fn describe_segment(settings: &Settings, segment: Segment, members: u32) -> String {
    match segment {
        Segment::Ramp { to, over } => {
            let verb = if to >= members { "join" } else { "leave" };
            let change = f64::from(to.abs_diff(members));
            let pace = change / over.as_secs_f64().max(1e-3);
            format!("{} members {verb}, {} a second: {} in total", count(change), count(pace), count(f64::from(to)))
        }
        Segment::Hold { duration } => {
            let time = humantime::format_duration(duration);
            let load = match settings.pace {
                _ if settings.journey.is_some() => "the users act".to_owned(),
                Pace::Open { per_second } if per_second > 0.0 => {
                    let each = f64::from(members) / f64::from(settings.rooms);
                    let deliveries = count(per_second * each);
                    format!(
                        "{per_second} messages a second reach {} members each: {deliveries} deliveries a second",
                        count(each)
                    )
                }
                Pace::Open { .. } => "nothing is published".to_owned(),
                Pace::Closed { outstanding } => format!("every publisher keeps {outstanding} messages in flight"),
            };
            let churn = settings
                .churn_s
                .map(|stay| format!("; {} members a second are replaced", count(f64::from(members) / stay)));
            let storm =
                settings.storm.filter(|storm| storm.at < duration).map(|storm| format!("; disconnect storm: {storm}"));
            format!("for {time} {load}{}{}", churn.unwrap_or_default(), storm.unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tests::parse;

    #[test]
    fn every_segment_is_listed_with_its_start_time() {
        let line = "plan storm --target http://127.0.0.1:1 --rate 100 --rooms 10 --plan";
        let plan = "0..1000@20s, hold 1m, 1000..500@10s, hold 2s";
        let text = preview(&parse(line.split(' ').chain([plan])).unwrap());
        for fragment in [
            "0:00  1,000 members join, 50 a second: 1,000 in total",
            "0:20  for 1m 100 messages a second reach 100 members each: 10,000 deliveries a second; disconnect \
             storm: 50%@5s",
            "1:20  500 members leave, 50 a second: 500 in total",
            "1:30  for 2s 100 messages a second reach 50 members each: 5,000 deliveries a second\n",
            "away==0",
        ] {
            assert!(text.contains(fragment), "no `{fragment}` in\n{text}");
        }
    }
}
