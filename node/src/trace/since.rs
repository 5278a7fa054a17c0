//! How far back a search of the trace looks.

use std::{
    fmt,
    str::FromStr,
    time::{Duration, UNIX_EPOCH},
};

use crate::runtime::clock;

const DAY_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Since {
    Age(Duration),
    /// In Unix milliseconds.
    Time(u64),
}

#[derive(Debug, thiserror::Error)]
#[error("expected an age such as 10m, or a time in UTC such as 09:30 or 2026-12-31T09:30:00.000Z")]
pub(crate) struct InvalidSince;

impl Since {
    pub(crate) fn unix_ms(self, now_ms: u64) -> u64 {
        match self {
            Since::Age(age) => now_ms.saturating_sub(clock::micros(age) / 1_000),
            Since::Time(time) => time,
        }
    }

    /// A time of day means its latest occurrence.
    fn parse(text: &str, now_ms: u64) -> Option<Since> {
        if !text.contains(':') {
            return humantime::parse_duration(text).ok().map(Since::Age);
        }
        if let Some((date, time)) = text.split_once(['T', ' ']) {
            return timestamp(date, time).map(Since::Time);
        }
        let today = now_ms - now_ms % DAY_MS + timestamp("1970-01-01", text)?;
        Some(Since::Time(if today > now_ms { today.saturating_sub(DAY_MS) } else { today }))
    }
}

fn timestamp(date: &str, time: &str) -> Option<u64> {
    let (hour, rest) = time.strip_suffix('Z').unwrap_or(time).split_once(':')?;
    let seconds = if rest.contains(':') { "" } else { ":00" };
    let text =
        Some(format!("{date}T{hour:0>2}:{rest}{seconds}Z")).filter(|text| text.is_ascii() && !text.contains('+'))?;
    Some(clock::micros(humantime::parse_rfc3339(&text).ok()?.duration_since(UNIX_EPOCH).ok()?) / 1_000)
}

impl FromStr for Since {
    type Err = InvalidSince;

    fn from_str(text: &str) -> Result<Since, InvalidSince> {
        Since::parse(text, clock::wall_ms()).ok_or(InvalidSince)
    }
}

impl fmt::Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Since::Age(age) => humantime::format_duration(age).fmt(f),
            Since::Time(time) => humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time)).fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_times_of_day_and_timestamps_are_read() {
        let now = timestamp("2026-12-31", "10:00").unwrap();
        let read = |text| Since::parse(text, now).map(|since| Since::Time(since.unix_ms(now)).to_string());
        for text in ["30m", "09:30", "9:30", "09:30:00Z", "2026-12-31 09:30", "2026-12-31T09:30:00.000Z"] {
            assert_eq!(read(text).unwrap(), "2026-12-31T09:30:00.000Z", "{text}");
        }
        assert_eq!(read("23:59:01.250").unwrap(), "2026-12-30T23:59:01.250Z");
        for text in ["", "soon", "25:00", "9:3", "9:30pm", "ä:ää", "09:30+02:00", "2026-12-31T09:30:00-05:00"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
