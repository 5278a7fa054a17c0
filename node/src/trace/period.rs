//! The period that a search of the trace covers, and the times with which an operator selects it.

use std::{
    fmt,
    str::FromStr,
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

use crate::runtime::clock;

const DAY_MS: u64 = 86_400_000;
/// How far a search around a time looks in each direction by default.
const AROUND_MS: u64 = 5 * 60_000;

/// The period of a search, in Unix milliseconds. Both ends are inclusive.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Period {
    since: u64,
    until: Option<u64>,
    /// If a search has too many matches, it returns those nearest to this time instead of the newest.
    around: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
#[error("the period is empty: `until` lies before `since`, or `around` outside of them")]
pub(crate) struct EmptyPeriod;

impl Period {
    pub(crate) fn new([since, until, around]: [Option<Moment>; 3], now_ms: u64) -> Result<Period, EmptyPeriod> {
        let since = since.map(|it| it.unix_ms(now_ms));
        let around = around.map(|it| it.following(since).unix_ms(now_ms));
        let until = until.map(|it| it.following(around.or(since)).unix_ms(now_ms));
        let since = since.or(around.map(|time| time.saturating_sub(AROUND_MS))).unwrap_or(0);
        let period = Period { since, until: until.or(around.map(|time| time + AROUND_MS)), around };
        period.contains(around.unwrap_or(since)).then_some(period).ok_or(EmptyPeriod)
    }

    pub(crate) fn since(self) -> u64 {
        self.since
    }

    pub(crate) fn until(self) -> Option<u64> {
        self.until
    }

    /// The same period without its lower bound.
    pub(crate) fn without_start(self) -> Period {
        Period { since: 0, ..self }
    }

    pub(crate) fn contains(self, time: u64) -> bool {
        self.since <= time && self.until.is_none_or(|until| time <= until)
    }

    /// If a search has too many matches, it keeps those nearest to this time, in Unix microseconds. Without `around` it
    /// is `u64::MAX`, which keeps the newest.
    pub(super) fn focus_us(self) -> u64 {
        self.around.map_or(u64::MAX, |time| time.saturating_mul(1_000))
    }

    /// Keeps the `limit` items nearest to `around`, or else the newest, and returns whether any were dropped. The items
    /// must be sorted by `time_us`, in Unix microseconds.
    pub(crate) fn keep_preferred<T>(self, items: &mut Vec<T>, limit: usize, time_us: impl Fn(&T) -> u64) -> bool {
        let distance = |index: usize| time_us(&items[index]).abs_diff(self.focus_us());
        let excess = items.len().saturating_sub(limit);
        let (mut start, mut end) = (0, items.len());
        for _ in 0..excess {
            if distance(start) >= distance(end - 1) { start += 1 } else { end -= 1 }
        }
        items.truncate(end);
        items.drain(..start);
        excess > 0
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Moment {
    Age(Duration),
    /// An absolute time, in Unix milliseconds.
    Time(u64),
    /// The latest occurrence of a time of day, in Unix milliseconds.
    TimeOfDay(u64),
}

#[derive(Debug, thiserror::Error)]
#[error("expected an age such as 10m, or a time in UTC such as 09:30 or 2026-12-31T09:30:00.000Z")]
pub(crate) struct InvalidMoment;

impl Moment {
    pub(crate) fn unix_ms(self, now_ms: u64) -> u64 {
        match self {
            Moment::Age(age) => now_ms.saturating_sub(clock::micros(age) / 1_000),
            Moment::Time(time) | Moment::TimeOfDay(time) => time,
        }
    }

    /// Moves a time of day that lies before `start` to the next day. At 14:05, for example, the end of "from 14:00 to
    /// 14:10" would otherwise mean yesterday's 14:10.
    fn following(self, start: Option<u64>) -> Moment {
        match self {
            Moment::TimeOfDay(time) if Some(time) < start => Moment::Time(time + DAY_MS),
            Moment::Age(_) | Moment::Time(_) | Moment::TimeOfDay(_) => self,
        }
    }

    /// Formats this moment as a query parameter for the node. A time of day is sent without its date, so that the node
    /// also treats it as one.
    pub(crate) fn to_parameter(self) -> String {
        let text = self.to_string();
        match self {
            Moment::TimeOfDay(_) => text.rsplit('T').next().unwrap_or_default().to_owned(),
            Moment::Age(_) | Moment::Time(_) => text,
        }
    }

    /// Parses an age such as `10m`, a UTC timestamp, or a time of day, which means its latest occurrence.
    fn parse(text: &str, now_ms: u64) -> Option<Moment> {
        if !text.contains(':') {
            return humantime::parse_duration(text).ok().map(Moment::Age);
        }
        if let Some((date, time)) = text.split_once(['T', ' ']) {
            return timestamp(date, time).map(Moment::Time);
        }
        let today = now_ms - now_ms % DAY_MS + timestamp("1970-01-01", text)?;
        Some(Moment::TimeOfDay(if today > now_ms { today.saturating_sub(DAY_MS) } else { today }))
    }
}

fn timestamp(date: &str, time: &str) -> Option<u64> {
    let (hour, rest) = time.strip_suffix('Z').unwrap_or(time).split_once(':')?;
    let seconds = if rest.contains(':') { "" } else { ":00" };
    let text =
        Some(format!("{date}T{hour:0>2}:{rest}{seconds}Z")).filter(|text| text.is_ascii() && !text.contains('+'))?;
    Some(clock::micros(humantime::parse_rfc3339(&text).ok()?.duration_since(UNIX_EPOCH).ok()?) / 1_000)
}

impl FromStr for Moment {
    type Err = InvalidMoment;

    fn from_str(text: &str) -> Result<Moment, InvalidMoment> {
        Moment::parse(text, clock::wall_ms()).ok_or(InvalidMoment)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Moment::Age(age) => humantime::format_duration(age).fmt(f),
            Moment::Time(time) | Moment::TimeOfDay(time) => {
                humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time)).fmt(f)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_selected_by_since_until_or_around() {
        let now = timestamp("2026-12-31", "14:05").unwrap();
        let minutes = |texts: [&str; 3]| {
            let period = Period::new(texts.map(|text| Moment::parse(text, now)), now).ok()?;
            let from_now = |time: u64| (time.cast_signed() - now.cast_signed()) / 60_000;
            Some((from_now(period.since), period.until.map(from_now)))
        };
        assert_eq!(minutes(["10m", "", ""]), Some((-10, None)));
        assert_eq!(minutes(["14:00", "14:10", ""]), Some((-5, Some(5))));
        assert_eq!(minutes(["", "", "13:05"]), Some((-65, Some(-55))));
        assert_eq!(minutes(["2h", "", "13:05"]), Some((-120, Some(-55))));
        assert_eq!([minutes(["5m", "10m", ""]), minutes(["5m", "", "10m"])], [None, None]);
    }

    #[test]
    fn ages_times_of_day_and_timestamps_are_read() {
        let now = timestamp("2026-12-31", "10:00").unwrap();
        let read = |text| Moment::parse(text, now).map(|it| Moment::Time(it.unix_ms(now)).to_string());
        for text in ["30m", "09:30", "9:30", "09:30:00Z", "2026-12-31 09:30", "2026-12-31T09:30:00.000Z"] {
            assert_eq!(read(text).unwrap(), "2026-12-31T09:30:00.000Z", "{text}");
        }
        assert_eq!(read("23:59:01.250").unwrap(), "2026-12-30T23:59:01.250Z");
        for text in ["", "soon", "25:00", "9:3", "9:30pm", "ä:ää", "09:30+02:00", "2026-12-31T09:30:00-05:00"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
